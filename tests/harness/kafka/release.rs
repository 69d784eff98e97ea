//! The Kafka releases that tests run: their class paths and JVM command lines.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::java::Shift;
use crate::process::Spec;
use crate::{cache, class_archive};

pub(super) const CLIENT: &str = include_str!("../java/kafka/KafkaClient.java");
const SOURCES: [(&str, &str); 2] =
    [("KafkaLoader.java", include_str!("../java/kafka/KafkaLoader.java")), ("KafkaClient.java", CLIENT)];

/// A Kafka release. Maven downloads it on first use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Kafka 2.8, with its ZooKeeper. Extended tier only.
    V2_8,
    /// Kafka 3.9, with the `LocalTieredStorage` of its tests. Extended tier only.
    V3_9,
    /// Kafka 4.4, which also provides the client and the loader.
    V4_4,
}

/// The class path of Kafka 4.4, with our client and loader in front.
pub fn classpath() -> Result<String> {
    let kafka = Release::V4_4.jars()?;
    let ours = crate::java::client_jar("kafka-rig", &SOURCES, &kafka)?;
    Ok(format!("{}:{kafka}", ours.display()))
}

impl Release {
    pub(super) fn pom(self) -> &'static str {
        match self {
            Self::V2_8 => include_str!("../java/kafka/pom-2.8.xml"),
            Self::V3_9 => include_str!("../java/kafka/pom-3.9.xml"),
            Self::V4_4 => include_str!("../java/kafka/pom.xml"),
        }
    }

    fn jars(self) -> Result<String> {
        // Tests of different releases run concurrently, and Maven's local repository supports only one writer.
        cache::locked("kafka-releases", || cache::maven_classpath("kafka", self.pom()))
    }

    /// A JVM that runs `class` in `folder` and logs to `NAME.log` there.
    pub(super) fn java(self, name: &str, folder: &Path, heap_mb: u32, class: &str, args: &[String]) -> Result<Spec> {
        let (classpath, logging_property, logging) = match self {
            Self::V4_4 => (classpath()?, "log4j2.configurationFile", super::LOG4J2_PROPERTIES),
            _ => (self.jars()?, "log4j.configuration", include_str!("../java/kafka/log4j.properties")),
        };
        let logging_file = folder.join(format!("{name}-logging.properties"));
        fs::write(&logging_file, logging).with_context(|| format!("writing {}", logging_file.display()))?;
        let level = if class == "kafka.Kafka" { "INFO" } else { "WARN" };
        let mut all = vec![
            format!("-Xmx{heap_mb}m"),
            "-XX:+UseSerialGC".to_owned(),
            "-XX:-UsePerfData".to_owned(),
            "-Djava.net.preferIPv4Stack=true".to_owned(),
            format!("-D{logging_property}=file:{}", logging_file.display()),
            format!("-Drig.level={level}"),
        ];
        // Benchmarks are release builds and compare against Kafka, so they keep the optimising compiler.
        if cfg!(debug_assertions) {
            all.extend(crate::java::FAST_START.map(str::to_owned));
            all.extend(class_archive::flag("java", &classpath, Shift::NONE)?);
        }
        all.extend(["-cp".to_owned(), classpath, class.to_owned()]);
        all.extend_from_slice(args);
        Ok(Spec {
            name: name.to_owned(),
            program: "java".into(),
            args: all,
            env: Vec::new(),
            folder: folder.to_path_buf(),
            log: folder.join(format!("{name}.log")),
        })
    }
}
