//! Reads the policy fields and broker settings of a Pulsar release from its classes, without a server.

use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Runtime, Version};
use crate::cache;

const SOURCE: (&str, &str) = ("PolicyFields.java", include_str!("../java/pulsar/PolicyFields.java"));

/// The output of `PolicyFields.java` for a release that the rigs run.
pub fn of_version(version: Version) -> Result<Value> {
    describe(&version.runtime()?)
}

/// The same for an older release, such as `3.1.2`. Only its own three jars are downloaded.
pub fn of_release(release: &str) -> Result<Value> {
    let dependencies = ["broker-common", "common", "client-admin-api"].map(|name| {
        format!(
            "<dependency><groupId>org.apache.pulsar</groupId><artifactId>pulsar-{name}</artifactId>\
             <version>{release}</version><exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId>\
             </exclusion></exclusions></dependency>"
        )
    });
    let pom = format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>trimtab.rigs</groupId><artifactId>classes</artifactId>\
         <version>1</version><dependencies>{}</dependencies></project>",
        dependencies.concat()
    );
    let Runtime { java, classpath } = Version::V4_2.runtime()?;
    describe(&Runtime { java, classpath: format!("{}:{classpath}", cache::maven_classpath("pulsar-classes", &pom)?) })
}

fn describe(runtime: &Runtime) -> Result<Value> {
    let jar = cache::java_jar("policy-fields", &[SOURCE], &Version::V4_2.runtime()?.classpath, "")?;
    let mut java = Command::new(&runtime.java);
    java.args(["-XX:TieredStopAtLevel=1", "-cp", &format!("{}:{}", jar.display(), runtime.classpath), "PolicyFields"]);
    java.args(["Policies", "LocalPolicies", "TopicPolicies"]);
    java.args(["RetentionPolicies", "InactiveTopicPolicies", "impl.BacklogQuotaImpl"]);
    let output = cache::run(&mut java, "install a JDK, 17 or newer")?;
    serde_json::from_str(output.lines().last().unwrap_or_default()).context("reading the output of PolicyFields")
}
