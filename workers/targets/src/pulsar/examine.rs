//! What a cluster says of itself before it is scanned: whether its metadata is there and may be read, and whether its brokers can be
//! reached, let us ask them, keep our time, and are set as the configuration says. Reads; no call loads a topic.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use super::act::PulsarAct;
use super::broker_settings::differences;
use crate::finding::{Finding, ZK_RIGHTS, clock};

/// Brokers that are asked. What one says of its settings the others mostly say too.
const ASKED: usize = 20;

/// What to do where a broker says no.
const BROKER_RIGHTS: &str =
    "give a token of a superuser (token_file); with less, trims may still be allowed, which only the first one tells";

impl PulsarAct {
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
        // Most brokers are registered under two addresses. Where TLS is meant, nothing is said without it.
        let mut web = self.admin.configured();
        let tls = |url: &String| url.starts_with("https:");
        let secure = web.iter().any(tls) || registered.web.iter().all(tls);
        let told = registered.web.iter().filter(|url| tls(url) == secure);
        let further: Vec<String> = told.filter(|url| !web.contains(url)).cloned().collect();
        web.extend(further);
        for url in web.iter().take(ASKED) {
            let name = format!("broker {url}");
            match self.admin.greet(url).await {
                Ok(greeting) => {
                    found.push(Finding::good(&name, "answers, and lets us ask for its settings"));
                    if let Some(there) = greeting.clock {
                        // It is told in whole seconds.
                        found.push(clock(format!("clock of {url}"), there + Duration::from_millis(500)));
                    }
                    found.extend(differences(url, &greeting.settings, &self.inventory));
                }
                Err(e) => found.push(Finding::failed(name, &e, BROKER_RIGHTS)),
            }
        }
        if web.len() > ASKED {
            let says = format!("{} of {} were asked", ASKED, web.len());
            found.push(Finding::good("further brokers", says));
        }
        found.extend(self.doors(&registered.binary).await);
        found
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

/// A broker's answer to the question for its settings.
pub(super) struct Greeting {
    pub(super) settings: HashMap<String, String>,
    /// What its clock says, without the fraction of a second.
    pub(super) clock: Option<SystemTime>,
}
