//! A standalone ZooKeeper with authentication: a TLS port next to the plain one, and a SASL user.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::java::{FAST_START, JavaClient, Shift, clock_agent, flags};
use crate::ports::Port;
use crate::process::{Process, Spec};
use crate::pulsar::{POM, client_jar, four_letter_command};
use crate::{cache, class_archive};

/// The name and password of the SASL user of [`ZooKeeperRig`].
pub const SASL_USER: (&str, &str) = ("scanner", "sasl-secret");
const PASSWORD: &str = "rig-password";

/// A Java program that prints a private key from a key store as PEM.
const EXPORT_KEY_SOURCE: &str = r#"
class Key {
    public static void main(String[] args) throws Exception {
        var store = java.security.KeyStore.getInstance("PKCS12");
        try (var in = new java.io.FileInputStream(args[0])) {
            store.load(in, args[1].toCharArray());
        }
        var key = store.getKey(args[2], args[1].toCharArray()).getEncoded();
        System.out.println("-----BEGIN PRIVATE KEY-----");
        System.out.println(java.util.Base64.getMimeEncoder(64, new byte[] {10}).encodeToString(key));
        System.out.println("-----END PRIVATE KEY-----");
    }
}
"#;

/// A running ZooKeeper. Dropping it kills the process and removes its directory.
#[derive(Debug)]
pub struct ZooKeeperRig {
    process: Option<Process>,
    plain: Port,
    secure: Port,
    folder: TempDir,
    certificates: PathBuf,
}

impl ZooKeeperRig {
    /// Starts the server. With `client_certificates`, the TLS port requires a certificate signed by the rig's CA.
    pub fn start(client_certificates: bool) -> Result<ZooKeeperRig> {
        let folder =
            tempfile::Builder::new().prefix("trimtab-zk-").tempdir().context("creating the rig's directory")?;
        fs::create_dir_all(folder.path().join("data"))?;
        let certificates = certificates()?;
        let mut rig = ZooKeeperRig { process: None, plain: Port::take()?, secure: Port::take()?, folder, certificates };
        let path = |name: &str| rig.certificates.join(name).display().to_string();
        let config = format!(
            "tickTime=1000\ndataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\nsecureClientPortAddress=127.0.0.1\n\
             secureClientPort={}\nserverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
             ssl.keyStore.location={}\nssl.keyStore.password={PASSWORD}\nssl.trustStore.location={}\n\
             ssl.trustStore.password={PASSWORD}\nssl.clientAuth={}\nssl.hostnameVerification=false\n\
             authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
             admin.enableServer=false\n4lw.commands.whitelist=*\nminSessionTimeout=2000\nmaxSessionTimeout=60000\n",
            rig.folder.path().join("data").display(),
            rig.plain.number(),
            rig.secure.number(),
            path("server.p12"),
            path("trust.p12"),
            if client_certificates { "need" } else { "none" },
        );
        fs::write(rig.folder.path().join("zookeeper.cfg"), config)?;
        let (user, password) = SASL_USER;
        let jaas = format!(
            "Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_{user}=\"{password}\"; }};\n"
        );
        fs::write(rig.folder.path().join("jaas.conf"), jaas)?;
        rig.boot()?;
        Ok(rig)
    }

    fn boot(&mut self) -> Result<()> {
        let classpath = cache::maven_classpath("pulsar", POM)?;
        let mut args = flags(128, Shift::NONE, &clock_agent(&classpath)?);
        args.extend(class_archive::flag("java", &classpath, Shift::NONE)?);
        let folder = self.folder.path();
        args.push(format!("-Djava.security.auth.login.config={}", folder.join("jaas.conf").display()));
        args.push("-Dzookeeper.forceSync=no".into());
        let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
        args.extend(["-cp".into(), classpath, main.into(), "zookeeper.cfg".into()]);
        let mut process = Process::start(&Spec {
            name: "zookeeper".into(),
            program: "java".into(),
            args,
            env: vec![],
            folder: folder.to_owned(),
            log: folder.join("log"),
        })?;
        let address = self.plain();
        process.wait_until(|| four_letter_command(&address, "srvr").is_ok_and(|response| response.contains("Zxid")))?;
        self.process = Some(process);
        Ok(())
    }

    /// Starts an unauthenticated client for ZooKeeper commands.
    pub fn client(&self) -> Result<JavaClient> {
        let classpath = cache::maven_classpath("pulsar", POM)?;
        let jar = client_jar(&classpath)?;
        let mut args = flags(128, Shift::NONE, &clock_agent(&classpath)?);
        args.extend(class_archive::flag("java", &classpath, Shift::NONE)?);
        let unused_broker = "pulsar://127.0.0.1:1".to_owned();
        args.extend([
            "-cp".into(),
            format!("{classpath}:{}", jar.display()),
            "RigClient".into(),
            unused_broker,
            self.plain(),
        ]);
        let folder = self.folder.path().to_owned();
        let log = folder.join("client.log");
        JavaClient::start(&Spec { name: "client".into(), program: "java".into(), args, env: vec![], folder, log })
    }

    /// The plain address, `host:port`.
    pub fn plain(&self) -> String {
        self.plain.address()
    }

    /// The TLS address.
    pub fn secure(&self) -> String {
        self.secure.address()
    }

    /// The certificate (PEM) of the CA that signed the server's certificate.
    pub fn ca(&self) -> PathBuf {
        self.certificates.join("ca.pem")
    }

    /// A client's certificate and key (PEM).
    pub fn certificate(&self) -> (PathBuf, PathBuf) {
        (self.certificates.join("client.pem"), self.certificates.join("client.key"))
    }

    /// The server's key store and trust store (PKCS12), and their password.
    pub fn server_stores(&self) -> (PathBuf, PathBuf, &'static str) {
        (self.certificates.join("server.p12"), self.certificates.join("trust.p12"), PASSWORD)
    }

    /// The certificate (PEM) of an unrelated CA.
    pub fn other_ca(&self) -> PathBuf {
        self.certificates.join("other.pem")
    }
}

/// The directory with the rigs' certificates. They are cached, because creating them takes 16 JVM starts.
pub fn certificates() -> Result<PathBuf> {
    let name = format!("certificates/zookeeper-{}", cache::key([include_str!("zookeeper.rs")]));
    cache::entry(&name, |directory| directory.join("client.key").is_file(), create_certificates)
}

/// Creates a CA, server and client certificates, and an unrelated CA with `keytool`.
fn create_certificates(directory: &Path) -> Result<()> {
    let names = "san=ip:127.0.0.1,dns:localhost";
    for (alias, extensions) in
        [("ca", "bc:c=ca:true"), ("other", "bc:c=ca:true"), ("server", names), ("client", "eku=clientAuth")]
    {
        let name = format!("CN={alias}");
        let store = format!("{alias}.p12");
        keytool(
            directory,
            &["-genkeypair", "-alias", alias, "-dname", &name, "-keystore", &store, "-ext", extensions],
        )?;
    }
    for alias in ["ca", "other"] {
        let (store, file) = (format!("{alias}.p12"), format!("{alias}.pem"));
        keytool(directory, &["-exportcert", "-rfc", "-alias", alias, "-keystore", &store, "-file", &file])?;
    }
    keytool(directory, &["-importcert", "-noprompt", "-alias", "ca", "-keystore", "trust.p12", "-file", "ca.pem"])?;
    for (alias, extensions) in [("server", names), ("client", "eku=clientAuth")] {
        let (store, request, signed) = (format!("{alias}.p12"), format!("{alias}.csr"), format!("{alias}.pem"));
        keytool(directory, &["-certreq", "-alias", alias, "-keystore", &store, "-file", &request])?;
        let sign = ["-gencert", "-rfc", "-alias", "ca", "-keystore", "ca.p12", "-infile", &request];
        keytool(directory, &[&sign[..], &["-outfile", &signed, "-ext", extensions]].concat())?;
        keytool(directory, &["-importcert", "-noprompt", "-alias", "ca", "-keystore", &store, "-file", "ca.pem"])?;
        keytool(directory, &["-importcert", "-noprompt", "-alias", alias, "-keystore", &store, "-file", &signed])?;
    }
    // `keytool` cannot export a private key.
    fs::write(directory.join("Key.java"), EXPORT_KEY_SOURCE)?;
    let mut java = Command::new("java");
    java.args(["Key.java", "client.p12", PASSWORD, "client"]).current_dir(directory);
    fs::write(directory.join("client.key"), cache::run(&mut java, "install a JDK")?)?;
    Ok(())
}

fn keytool(directory: &Path, args: &[&str]) -> Result<()> {
    let mut keytool = Command::new("keytool");
    keytool.args(FAST_START.map(|flag| format!("-J{flag}")));
    keytool.args(args).args(["-storetype", "PKCS12", "-storepass", PASSWORD]).current_dir(directory);
    if args[0] == "-genkeypair" {
        // The JDK exports EC keys without their public part, which some clients reject.
        keytool.args(["-keyalg", "RSA", "-keysize", "2048", "-validity", "3650"]);
    } else if args[0] == "-gencert" {
        keytool.args(["-validity", "3650"]);
    }
    cache::run(&mut keytool, "install a JDK")?;
    Ok(())
}
