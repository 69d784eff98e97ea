//! JVM support: flags for small JVMs, shifted clocks, and a client process that reads commands.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::cache;
use crate::process::{Process, Spec};

/// The source of the agent that shifts clocks.
pub(crate) const CLOCK: (&str, &str) = ("ShiftedClock.java", include_str!("java/ShiftedClock.java"));

/// An offset added to the wall clock of the JVMs that a rig starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shift {
    millis: i64,
}

impl Shift {
    /// The real time.
    pub const NONE: Self = Self { millis: 0 };

    /// This many days ago.
    pub const fn days_ago(days: i64) -> Self {
        Self { millis: -days * 86_400_000 }
    }

    /// An offset in milliseconds; negative values are in the past.
    pub const fn millis(millis: i64) -> Self {
        Self { millis }
    }

    /// The offset in milliseconds.
    pub const fn as_millis(self) -> i64 {
        self.millis
    }
}

/// Flags that save CPU time in a short-lived JVM.
pub(crate) const FAST_START: [&str; 8] = [
    // No optimising compiler, and no compilation of code that only runs during the start.
    "-XX:TieredStopAtLevel=1",
    "-XX:CompileThresholdScaling=3",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    // Loading classes would otherwise trigger full collections.
    "-XX:MetaspaceSize=256m",
    "-XX:+UseTransparentHugePages",
    // A warning about huge pages or a class archive must not mix with a client's answers.
    "-Xlog:disable",
    "-Xlog:all=warning:stderr",
];

/// The flags of every JVM: fast start, small heap, and access to the JDK packages that BookKeeper and Netty use.
pub(crate) fn flags(heap_mb: u32, shift: Shift, agent: &Path) -> Vec<String> {
    let mut flags: Vec<String> = [
        "-XX:+UseSerialGC",
        "-XX:-UsePerfData",
        "-Xshare:auto",
        "-Xss512k",
        "-XX:MaxDirectMemorySize=256m",
        "-Djava.net.preferIPv4Stack=true",
        "-Dio.netty.tryReflectionSetAccessible=true",
        "-Dio.netty.leakDetectionLevel=disabled",
        "-Dpulsar.allocator.exit_on_oom=false",
    ]
    .map(str::to_owned)
    .into();
    flags.extend(FAST_START.map(str::to_owned));
    flags.push(format!("-Xmx{heap_mb}m"));
    for opened in [
        "java.base/java.lang",
        "java.base/java.nio",
        "java.base/java.util.zip",
        "java.base/jdk.internal.misc",
        "java.base/jdk.internal.platform",
        "java.base/sun.net",
        "java.management/sun.management",
        "jdk.management/com.sun.management.internal",
    ] {
        flags.push("--add-opens".into());
        flags.push(format!("{opened}=ALL-UNNAMED"));
    }
    if shift != Shift::NONE {
        flags.push(format!("-javaagent:{}={}", agent.display(), shift.millis));
    }
    flags
}

/// Creates a key store (PKCS12, password `rig-password`) with a loopback certificate and returns that as PEM.
pub(crate) fn self_signed(store: &Path) -> Result<String> {
    let keytool = |args: &[&str]| {
        let mut keytool = Command::new("keytool");
        keytool.args(args).args(["-alias", "rig", "-storetype", "PKCS12"]);
        keytool.args(["-storepass", "rig-password", "-keystore"]).arg(store);
        cache::run(&mut keytool, "install a JDK, 17 or newer").context("creating a certificate")
    };
    keytool(&[
        "-genkeypair",
        "-keyalg",
        "EC",
        "-groupname",
        "secp256r1",
        "-validity",
        "3650",
        "-dname",
        "CN=localhost",
        "-ext",
        "SAN=ip:127.0.0.1,dns:localhost",
    ])?;
    keytool(&["-exportcert", "-rfc"])
}

/// Builds the clock agent for [`flags`]. `classpath` must contain ASM.
pub(crate) fn clock_agent(classpath: &str) -> Result<PathBuf> {
    let manifest = "Premain-Class: ShiftedClock\nCan-Retransform-Classes: true\n";
    cache::java_jar("shifted-clock", &[CLOCK], classpath, manifest)
}

/// Compiles the sources of a [`JavaClient`], whose `main` calls `CommandLoop.serve`.
pub(crate) fn client_jar(name: &str, sources: &[(&str, &str)], classpath: &str) -> Result<PathBuf> {
    let command_loop = ("CommandLoop.java", include_str!("java/CommandLoop.java"));
    cache::java_jar(name, &[sources, &[command_loop]].concat(), classpath, "")
}

/// Encodes an argument of a [`JavaClient`] command. Characters that would end it or make it an option are
/// percent-encoded.
pub fn word(text: &str) -> String {
    percent_encode(text, b"-._~/:,#\"{}[]")
}

/// Percent-encodes one segment of an admin path: everything except letters, digits and `-._~`.
pub fn segment(text: &str) -> String {
    percent_encode(text, b"-._~")
}

fn percent_encode(text: &str, keep: &[u8]) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || keep.contains(&byte) {
            out.push(char::from(byte));
        } else {
            out += &format!("%{byte:02X}");
        }
    }
    out
}

/// A ledger in the list of a managed ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listed {
    /// Its id.
    pub id: i64,
    /// Its number of entries, from BookKeeper if the list has none; -1 if BookKeeper does not have the ledger.
    pub entries: i64,
    /// Its size in bytes.
    pub bytes: i64,
    /// When it was closed, or 0 if the list has no timestamp.
    pub closed_ms: i64,
}

/// A process that reads commands from its standard input and answers each with one line.
#[derive(Debug)]
pub struct JavaClient {
    process: Process,
    stdin: ChildStdin,
    answers: Receiver<String>,
    timeout: Duration,
}

impl JavaClient {
    pub(crate) fn start(spec: &Spec) -> Result<Self> {
        let mut process = Process::start_piped(spec)?;
        let (stdin, stdout) = process.take_pipes()?;
        let (sender, answers) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Self { process, stdin, answers, timeout: crate::eventually::LIMIT })
    }

    /// Runs a command and returns its output. `java/pulsar/RigClient.java` describes the commands. Arguments that may
    /// contain spaces, `=` or `%` must be encoded with [`word`].
    pub fn run(&mut self, command: &str) -> Result<String> {
        let mut answers = self.run_all([command])?;
        answers.pop().context("no answer")
    }

    /// Reads the value of a ZooKeeper node.
    pub fn get(&mut self, path: &str) -> Result<Vec<u8>> {
        let answer = self.run(&format!("get {}", word(path)))?;
        STANDARD.decode(answer.trim()).with_context(|| format!("`get {path}`: {answer:?}"))
    }

    /// Writes a ZooKeeper node, creating it if necessary.
    pub fn put(&mut self, path: &str, value: &[u8]) -> Result<()> {
        self.run(&format!("put {} {}", word(path), word(&STANDARD.encode(value)))).map(|_| ())
    }

    /// Sends several commands in one batch. They run in order, and the error is that of the first that failed.
    pub fn run_all<'a>(&mut self, commands: impl IntoIterator<Item = &'a str>) -> Result<Vec<String>> {
        let commands: Vec<&str> = commands.into_iter().collect();
        let mut lines = commands.join("\n");
        lines.push('\n');
        self.stdin
            .write_all(lines.as_bytes())
            .with_context(|| format!("the client has exited; {}", self.process.tail()))?;
        let mut outputs = Vec::with_capacity(commands.len());
        let mut failure = None;
        for command in commands {
            let answer = match self.answers.recv_timeout(self.timeout) {
                Ok(answer) => answer,
                Err(RecvTimeoutError::Timeout) => {
                    bail!("no answer to `{command}` within {} s; {}", self.timeout.as_secs(), self.process.tail())
                }
                Err(RecvTimeoutError::Disconnected) => {
                    bail!("the client exited during `{command}`; {}", self.process.tail())
                }
            };
            match answer.strip_prefix("ok") {
                Some(rest) => outputs.push(rest.trim_start().to_owned()),
                None => {
                    failure.get_or_insert_with(|| format!("`{command}`: {answer}"));
                }
            }
        }
        match failure {
            None => Ok(outputs),
            Some(message) => bail!("{message}"),
        }
    }

    /// Returns the ledgers of a managed ledger (a path below `/managed-ledgers`) in list order. Only metadata is read,
    /// so no broker loads the topic.
    pub fn listed(&mut self, managed_ledger: &str) -> Result<Vec<Listed>> {
        let output = self.run(&format!("listed {}", word(managed_ledger)))?;
        output
            .split_whitespace()
            .map(|ledger| {
                let fields: Vec<i64> = ledger.split(':').map(str::parse).collect::<Result<_, _>>()?;
                let &[id, entries, bytes, closed_ms] = &fields[..] else { bail!("not a ledger: {ledger}") };
                Ok(Listed { id, entries, bytes, closed_ms })
            })
            .collect()
    }

    /// The process, to freeze or kill it.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_encoded() {
        assert_eq!(word("acme/a b+c=d%"), "acme/a%20b%2Bc%3Dd%25");
        assert_eq!(segment("a/b ü"), "a%2Fb%20%C3%BC");
    }
}
