//! Takes default broker addresses and credentials from Pulsar's `client.conf`.

use std::collections::BTreeMap;
use std::path::Path;

use reqwest::Url;
use tracing::warn;
use trimtab_targets::pulsar::auth::Secret;

use super::types::convert_all;
use super::{ConfigError, ProcessConfig, auth_params, read_properties};

/// A file needs one of these. `broker.conf` has none, and its TLS keys name the server's certificate.
const CLIENT_KEYS: [&str; 4] = ["webServiceUrl", "brokerServiceUrl", "serviceUrl", "authPlugin"];

/// Fills in the keys that the configuration file and the environment do not set.
pub(crate) fn apply(config: &mut ProcessConfig, path: &Path) -> Result<(), ConfigError> {
    let properties = read_properties(path)?;
    let entries = properties.entries().map(|(line, key, value)| (key, (line, unquote(value.trim())))).collect();
    let file = ClientConf { path, entries };
    if !CLIENT_KEYS.iter().any(|key| file.entries.contains_key(key)) {
        let (path, keys) = (path.display(), CLIENT_KEYS.join(", "));
        return Err(ConfigError(format!("{path} has none of {keys}; pass Pulsar's client.conf to --client-conf")));
    }
    file.apply_addresses(config)?;
    file.apply_plugin(config)?;
    file.apply_tls(config)
}

struct ClientConf<'a> {
    path: &'a Path,
    /// The line and value of each key's last assignment.
    entries: BTreeMap<&'a str, (usize, &'a str)>,
}

impl ClientConf<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(|(_, value)| *value).filter(|value| !value.is_empty())
    }

    fn is_enabled(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn error(&self, key: &str, why: impl std::fmt::Display) -> ConfigError {
        let line = self.entries.get(key).map(|(line, _)| format!(" line {line}")).unwrap_or_default();
        ConfigError(format!("{}{line}: {key}: {why}", self.path.display()))
    }

    fn apply_addresses(&self, config: &mut ProcessConfig) -> Result<(), ConfigError> {
        // The scheme decides, because brokerServiceUrl may be an HTTP address. Later keys win.
        for key in ["serviceUrl", "brokerServiceUrl", "webServiceUrl"] {
            let Some(value) = self.get(key) else { continue };
            let expected = "expected http(s)://host:port or pulsar(+ssl)://host:port, with nothing after it";
            let urls = split_hosts(value).ok_or_else(|| self.error(key, expected))?;
            match urls.iter().all(|url| url.starts_with("http")) {
                true if !config.is_explicit("pulsar.admin") => config.pulsar.admin = convert_all(&urls),
                false if !config.is_explicit("pulsar.service") => config.pulsar.service = convert_all(&urls),
                _ => {}
            }
        }
        if self.get("proxyServiceUrl").is_some() {
            warn!(file = %self.path.display(), "proxyServiceUrl is ignored: SNI routing is not supported");
        }
        Ok(())
    }

    fn apply_plugin(&self, config: &mut ProcessConfig) -> Result<(), ConfigError> {
        let params = self.get("authParams").unwrap_or_default();
        let Some(plugin) = self.get("authPlugin").or(self.get("authPluginClassName")) else {
            if !params.is_empty() {
                warn!(file = %self.path.display(), "authParams is ignored because authPlugin is not set");
            }
            return Ok(());
        };
        let invalid = |why| self.error("authParams", why);
        let has_token_file = config.is_explicit("pulsar.token_file");
        match plugin.trim_start_matches("org.apache.pulsar.client.impl.auth.").trim_start_matches("oauth2.") {
            "AuthenticationDisabled" => {}
            "AuthenticationToken" | "token" if has_token_file || config.pulsar.oauth2.is_some() => {}
            "AuthenticationToken" | "token" => match auth_params::parse_token(params).map_err(invalid)? {
                Secret::File(path) => config.pulsar.token_file = Some(path.into()),
                inline => config.inline_token = Some(inline),
            },
            "AuthenticationOAuth2" | "oauth2" if has_token_file => {}
            "AuthenticationOAuth2" | "oauth2" => {
                let defaults = auth_params::parse_oauth2(params).map_err(invalid)?;
                config.pulsar.oauth2 = Some(config.pulsar.oauth2.take().unwrap_or_default().with_defaults(defaults));
            }
            "AuthenticationTls" | "tls" if params.is_empty() && self.get("tlsCertificateFilePath").is_some() => {}
            "AuthenticationTls" | "tls" => {
                let (certificate, key) = auth_params::parse_tls(params).map_err(invalid)?;
                config.pulsar.cert_file.get_or_insert(certificate.into());
                config.pulsar.key_file.get_or_insert(key.into());
            }
            _ => {
                // What follows the name can be a secret from a joined line.
                let why = match plugin.split_once(|c: char| c.is_whitespace() || "=:".contains(c)) {
                    Some((name, _)) => format!("unexpected text after {name}; write only the class name"),
                    None => format!(
                        "{plugin} is not supported; use AuthenticationToken, AuthenticationOAuth2 or AuthenticationTls"
                    ),
                };
                return Err(self.error("authPlugin", why));
            }
        }
        Ok(())
    }

    fn apply_tls(&self, config: &mut ProcessConfig) -> Result<(), ConfigError> {
        let pulsar = &mut config.pulsar;
        for (setting, name, pem_key, store_key) in [
            (&mut pulsar.ca_file, "ca_file", "tlsTrustCertsFilePath", "tlsTrustStorePath"),
            (&mut pulsar.cert_file, "cert_file", "tlsCertificateFilePath", "tlsKeyStorePath"),
            (&mut pulsar.key_file, "key_file", "tlsKeyFilePath", "tlsKeyStorePath"),
        ] {
            *setting = setting.take().or(self.get(pem_key).map(Into::into));
            if setting.is_none() && self.is_enabled("useKeyStoreTls") && self.get(store_key).is_some() {
                let why = format!("Java key stores are not supported; export it as PEM and set pulsar.{name}");
                return Err(self.error(store_key, why));
            }
        }
        if self.is_enabled("tlsAllowInsecureConnection") {
            let file = self.path.display();
            warn!(%file, "tlsAllowInsecureConnection is ignored: broker certificates are always verified");
        }
        Ok(())
    }
}

/// Values are often copied from a shell command together with their quotes.
fn unquote(value: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(value)
}

/// Expands `scheme://a:1,b:2/path` to one URL per host. The scheme may also be repeated for each host.
pub(crate) fn split_hosts(value: &str) -> Option<Vec<String>> {
    let (scheme, _) = value.split_once("://")?;
    let prefix = format!("{scheme}://");
    let hosts = value.split([',', ';']).map(|host| host.trim().trim_start_matches(&prefix));
    let hosts: Vec<&str> = hosts.filter(|host| !host.is_empty()).collect();
    let last = hosts.last()?;
    let shared_path = last.find('/').map_or("", |at| &last[at..]);
    let expand = |host: &&str| {
        let path = if host.contains('/') { "" } else { shared_path };
        let url = Url::parse(&format!("{prefix}{host}{path}")).ok()?;
        let known = matches!(url.scheme(), "http" | "https" | "pulsar" | "pulsar+ssl");
        let bare = !host.contains(|c: char| c.is_whitespace() || "@#".contains(c)) && !host.contains("://");
        (known && bare).then(|| url.as_str().trim_end_matches('/').to_owned())
    };
    hosts.iter().map(expand).collect()
}
