//! Reads a context of the `nats` CLI.

use std::path::PathBuf;

use serde_json::{Map, Value};
use trimtab_events::internal::input::Input;
use trimtab_events::secret::{Secret, SecretUrl};

use super::ConfigError;
use super::nats_access::{Access, Login};

/// Ignoring one of these would connect as another user, by another route or to another account's streams.
const UNSUPPORTED: [&str; 6] =
    ["nsc", "user_jwt", "user_seed", "socks_proxy", "jetstream_api_prefix", "windows_cert_store"];

#[derive(Debug, thiserror::Error)]
enum ContextError {
    #[error("give a name from `nats context ls`, or the path of a .json file")]
    Name,
    #[error("neither XDG_CONFIG_HOME nor HOME is set; give the path of the context's .json file")]
    NoHome,
    #[error("{0} uses ${1}, which is not set; set it")]
    Unset(&'static str, String),
    #[error("{0} is not supported; use a context without it, or give the login with --creds")]
    Unsupported(&'static str),
    #[error("{0} is an op://, nsc:// or data: reference, which is not supported; store it in a file")]
    Reference(&'static str),
    #[error("{0} is not a string; see `nats context edit`")]
    NotText(&'static str),
    #[error("{0} is an env:// reference, which is not supported here; store it in a file")]
    EnvironmentPath(&'static str),
    #[error("{0}: {cause}", cause = .1.0)]
    Secret(&'static str, #[source] ConfigError),
}

/// Loads a context by its name, or from a path that ends in `.json`.
pub(crate) fn load(name: &str) -> Result<Access, ConfigError> {
    let invalid = |why: String| ConfigError(format!("NATS context {name:?}: {why}"));
    let path = locate(name).map_err(|e| invalid(e.to_string()))?;
    let file = path.display();
    let text = Input::NatsContext.read(&path).map_err(|e| invalid(format!("{e}; see `nats context ls`")))?;
    // The parser's own message can quote a secret.
    let fields = serde_json::from_slice(&text)
        .map_err(|e| invalid(format!("{file} line {}: expected a JSON object; see `nats context edit`", e.line())))?;
    Fields(fields).access(name).map_err(|e| invalid(e.to_string()))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn locate(name: &str) -> Result<PathBuf, ContextError> {
    if name.to_ascii_lowercase().ends_with(".json") {
        return Ok(name.into());
    }
    if name.is_empty() || name.contains('/') {
        return Err(ContextError::Name);
    }
    let root = variable("XDG_CONFIG_HOME").or_else(|| variable("HOME").map(|home| format!("{home}/.config")));
    let root = root.ok_or(ContextError::NoHome)?;
    Ok(format!("{root}/nats/context/{name}.json").into())
}

/// Expands a leading `~`, `$NAME` and `${NAME}`.
fn expand(path: &str) -> Result<PathBuf, ContextError> {
    let path = path.strip_prefix('~').map_or_else(|| path.to_owned(), |rest| format!("${{HOME}}{rest}"));
    let mut parts = path.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.strip_prefix('{').and_then(|part| part.split_once('}')).unwrap_or_else(|| {
            part.split_at(part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()))
        });
        expanded += &variable(name).ok_or_else(|| ContextError::Unset("a path", name.to_owned()))?;
        expanded += rest;
    }
    Ok(expanded.into())
}

struct Fields(Map<String, Value>);

impl Fields {
    fn access(&self, name: &str) -> Result<Access, ContextError> {
        for key in UNSUPPORTED {
            if self.text(key)?.is_some() {
                return Err(ContextError::Unsupported(key));
            }
        }
        let user = self.text("user")?.map(str::to_owned);
        let password = self.secret("password")?.or_else(|| Some(Secret::new("")));
        Ok(Access {
            choices: format!("user, token, nkey and creds in the NATS context {name:?}"),
            url: self.text("url")?.map(SecretUrl::new),
            login: Login {
                password: password.filter(|_| user.is_some()),
                user,
                token: self.secret("token")?,
                nkey_file: self.path("nkey")?,
                creds_file: self.path("creds")?,
                ..Login::default()
            },
            ca_file: self.path("ca")?,
            cert_file: self.path("cert")?,
            key_file: self.path("key")?,
            tls_first: self.0.get("tls_first") == Some(&Value::Bool(true)),
            domain: self.text("jetstream_domain")?.map(str::to_owned),
            inbox_prefix: self.text("inbox_prefix")?.map(str::to_owned),
        })
    }

    /// The CLI writes an unset field as an empty string.
    fn text(&self, key: &'static str) -> Result<Option<&str>, ContextError> {
        match self.0.get(key) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) if ["op://", "nsc://", "data:"].iter().any(|start| text.starts_with(start)) => {
                Err(ContextError::Reference(key))
            }
            Some(Value::String(text)) => Ok(Some(text.as_str()).filter(|text| !text.is_empty())),
            Some(_) => Err(ContextError::NotText(key)),
        }
    }

    fn path(&self, key: &'static str) -> Result<Option<PathBuf>, ContextError> {
        match self.text(key)? {
            Some(text) if text.starts_with("env://") => Err(ContextError::EnvironmentPath(key)),
            text => text.map(|text| expand(text.strip_prefix("file://").unwrap_or(text))).transpose(),
        }
    }

    fn secret(&self, key: &'static str) -> Result<Option<Secret>, ContextError> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        let value = match text.split_once("://") {
            Some(("env", name)) => variable(name).ok_or_else(|| ContextError::Unset(key, name.to_owned()))?,
            Some(("file", path)) => super::secret(&expand(path)?).map_err(|e| ContextError::Secret(key, e))?,
            _ => text.to_owned(),
        };
        Ok(Some(Secret::new(value)))
    }
}
