//! What a cluster says of itself before it is scanned: whether its metadata is there and may be read, and whether its brokers can be
//! reached, let us ask them, keep our time, and are set as the configuration says. Reads; no call loads a topic.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use futures::future::join_all;

use super::act::PulsarAct;
use super::broker_settings::differences;
use trimtab_target_api::{Class, Result, TargetError};
use trimtab_target_api::{Finding, ZK_RIGHTS, clock};

/// Brokers that are asked. What one says of its settings the others mostly say too.
const ASKED: usize = 20;

/// Behind a proxy, a firewall may silently drop connections to the registered addresses.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(10);

const SUPERUSER_ADVICE: &str = "to read broker settings, give a token of a superuser (--token-file); a tenant admin \
                                can trim, but doctor cannot verify that";
const CREDENTIALS_ADVICE: &str =
    "check the address and the credentials: --token-file, --client-conf, [pulsar.oauth2] or pulsar.cert_file";

impl PulsarAct {
    /// Fails with [`Class::Refused`] while brokers reject the credentials on either protocol.
    pub(super) async fn credentials_accepted(&self) -> Result<()> {
        match self.admin.check_credentials().await {
            // The list of brokers is empty before the first action, and can be outdated later.
            Err(e) if e.class != Class::Refused && self.admin.configured().is_empty() => {
                self.admin.allow(&self.inventory.brokers().await?.web).await;
                self.admin.check_credentials().await?;
            }
            checked => checked?,
        }
        self.binary.recheck_credentials().await
    }

    pub(super) async fn examined(&self) -> Vec<Finding> {
        let registered = match self.inventory.brokers().await {
            Ok(brokers) => brokers,
            Err(e) => return vec![Finding::failed("brokers", &e, ZK_RIGHTS)],
        };
        let mut found = Vec::new();
        if let Err(e) = self.allow_registered().await {
            return vec![Finding::failed("brokers", &e, ZK_RIGHTS)];
        }
        found.push(match registered.web.len() {
            0 => Finding::bad(
                "brokers",
                "none is registered in the metadata",
                "planning works without brokers; to act, start one, or check the address's chroot",
            ),
            _ => Finding::good("brokers", format!("registered at {}", registered.web.join(", "))),
        });
        found.extend(self.examine_admin_api(&registered.web).await);
        found.extend(self.doors(&registered.binary).await);
        found
    }

    async fn examine_admin_api(&self, registered: &[String]) -> Vec<Finding> {
        let configured = self.admin.configured();
        let (mut found, mut configured_answers) = (Vec::new(), false);
        let failed = |url: &str, e: &TargetError| vec![Finding::failed(format!("broker {url}"), e, CREDENTIALS_ADVICE)];
        for url in configured.iter().take(ASKED) {
            let examined = self.examine_broker(url).await;
            configured_answers |= examined.is_ok();
            found.extend(examined.unwrap_or_else(|e| failed(url, &e)));
        }
        // A broker can register both an HTTP and an HTTPS address.
        let https = |url: &String| url.starts_with("https:");
        let prefer_https = self.admin.uses_tls() && (!configured.is_empty() || registered.iter().any(https));
        let secure = prefer_https || registered.iter().all(https);
        let direct: Vec<_> =
            registered.iter().filter(|url| https(url) == secure && !configured.contains(url)).collect();
        let mut checks = Vec::new();
        for url in direct.iter().take(ASKED.saturating_sub(configured.len())) {
            checks.push(async move {
                let examined = if configured_answers {
                    self.examine_behind_proxy(url).await
                } else {
                    self.examine_broker(url).await
                };
                examined.unwrap_or_else(|e| failed(url, &e))
            });
        }
        found.extend(join_all(checks).await.into_iter().flatten());
        let total = configured.len() + direct.len();
        if total > ASKED {
            found.push(Finding::good("further brokers", format!("{ASKED} of {total} were asked")));
        }
        found
    }

    /// Examines a registered address that need not be reachable, because a configured one is.
    async fn examine_behind_proxy(&self, url: &str) -> Result<Vec<Finding>> {
        let why = match tokio::time::timeout(DIRECT_TIMEOUT, self.examine_broker(url)).await {
            Ok(Err(e)) if e.class == Class::Transient => e.to_string(),
            Ok(examined) => return examined,
            Err(_) => format!("no answer within {} s", DIRECT_TIMEOUT.as_secs()),
        };
        let advice = "this is expected behind a proxy; without one, calls that are redirected to this broker will fail";
        Ok(vec![Finding::doubtful(format!("broker {url}"), why, advice)])
    }

    /// Fails if the broker is unreachable or rejects the credentials.
    async fn examine_broker(&self, url: &str) -> Result<Vec<Finding>> {
        let name = format!("broker {url}");
        let (greeting, version) = tokio::join!(self.admin.greet(url), self.admin.version(url));
        let mut found = Vec::new();
        match greeting {
            Ok(greeting) => {
                found.push(Finding::good(name, "answers, and its settings can be read"));
                if let Some(there) = greeting.clock {
                    // The Date header has whole seconds.
                    found.push(clock(format!("clock of {url}"), there + Duration::from_millis(500)));
                }
                found.extend(differences(url, &greeting.settings, &self.inventory));
            }
            Err(e) if version.is_ok() => found.push(Finding::failed(name, &e, SUPERUSER_ADVICE)),
            Err(e) => return Err(e),
        }
        found.push(grade_version(url, version));
        Ok(found)
    }

    /// Whether the binary protocol lets us in, which acts on subscribers need.
    async fn doors(&self, registered: &[String]) -> Vec<Finding> {
        let addresses = self.binary.starts(registered);
        if addresses.is_empty() && !registered.is_empty() {
            return vec![Finding::doubtful(
                "binary protocol",
                "no broker is registered with an address of it that is by TLS as the web addresses are, or plain as they are",
                "trims work without it; to act on subscribers, give its addresses (pulsar.service)",
            )];
        }
        let mut found = Vec::new();
        for address in addresses.iter().take(ASKED) {
            let name = format!("broker {address}");
            found.push(match self.binary.greet(address).await {
                Ok(()) => Finding::good(name, "lets us in"),
                Err(e) => Finding::doubtful(
                    name,
                    e.to_string(),
                    "trims work without it; to act on subscribers, give addresses that can be reached from here (pulsar.service) and a \
                     token that is let in",
                ),
            });
        }
        found
    }
}

/// The major and minor number of a version such as `4.2.4`.
pub(super) fn parse_release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim().trim_matches('"').split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

fn grade_version(url: &str, version: Result<String>) -> Finding {
    let name = format!("version of {url}");
    let unknown = |why: String| Finding::doubtful(&name, why, "check that the broker runs Pulsar 3.0 or later");
    let version = match version {
        Ok(version) => version,
        Err(e) => return unknown(e.to_string()),
    };
    match parse_release(&version) {
        Some((3.., _)) => Finding::good(name, format!("Pulsar {version}")),
        Some(_) => Finding::bad(
            name,
            format!("Pulsar {version} is not supported"),
            "upgrade the broker to 3.0 or later before applying a plan",
        ),
        None => unknown(format!("unknown: the broker reports {version:?}")),
    }
}

/// A broker's answer to the question for its settings.
pub(super) struct Greeting {
    pub(super) settings: HashMap<String, String>,
    /// What its clock says, without the fraction of a second.
    pub(super) clock: Option<SystemTime>,
}
