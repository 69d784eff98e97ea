//! Parses `authParams` of Pulsar's authentication plugins. Errors never quote a value, which may be a secret.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use trimtab_targets::pulsar::auth::Secret;

use super::OAuth2Config;

#[derive(Debug, thiserror::Error)]
pub(super) enum ParamsError {
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("only the {0} {1} is supported; use it, or a token file")]
    Unsupported(&'static str, &'static str),
    #[error("invalid JSON at column {column}; write it on one line, or end each line with \\")]
    Json { column: usize },
    #[error("privateKey: {0}")]
    Key(#[from] InvalidDataUrl),
}

#[derive(Debug, thiserror::Error)]
#[error("invalid data URL; expected data:application/json;base64,DATA")]
pub(super) struct InvalidDataUrl;

/// `AuthenticationToken`: `token:…`, `file:…`, `{"token": "…"}` or the bare token.
pub(super) fn parse_token(params: &str) -> Result<Secret, ParamsError> {
    if params.starts_with("file:") {
        return Ok(Secret::File(parse_path(params)));
    }
    let token = if params.starts_with('{') {
        parse_map(params)?.remove("token").unwrap_or_default()
    } else {
        params.strip_prefix("token:").unwrap_or(params).trim().to_owned()
    };
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(ParamsError::Expected("token:TOKEN or file:///path, with nothing after it"));
    }
    Ok(Secret::Inline(token))
}

/// `AuthenticationTls`: the certificate and its key.
pub(super) fn parse_tls(params: &str) -> Result<(PathBuf, PathBuf), ParamsError> {
    let params = parse_map(params)?;
    let path = |name: &str| params.get(name).map(|value| parse_path(value));
    path("tlsCertFile").zip(path("tlsKeyFile")).ok_or(ParamsError::Expected("tlsCertFile:/path,tlsKeyFile:/path"))
}

/// `AuthenticationOAuth2`.
pub(super) fn parse_oauth2(params: &str) -> Result<OAuth2Config, ParamsError> {
    let mut params = parse_map(params)?;
    for (name, supported) in [("type", "client_credentials"), ("tokenEndpointAuthMethod", "client_secret_post")] {
        if params.get(name).is_some_and(|value| value != supported) {
            return Err(ParamsError::Unsupported(name, supported));
        }
    }
    let key = params.get("privateKey").map(|key| parse_key(key)).transpose();
    Ok(OAuth2Config {
        key: key?,
        issuer_url: params.remove("issuerUrl").map(Into::into),
        audience: params.remove("audience"),
        scope: params.remove("scope"),
        ca_file: params.get("trustCertsFilePath").map(|path| parse_path(path).into()),
    })
}

/// An OAuth2 key: a path, a `file:` URL, a `data:` URL or the JSON itself.
pub(super) fn parse_key(text: &str) -> Result<Secret, InvalidDataUrl> {
    if text.trim_start().starts_with('{') {
        return Ok(Secret::Inline(text.to_owned()));
    }
    let Some(url) = text.strip_prefix("data:") else { return Ok(Secret::File(parse_path(text))) };
    let bytes = url.split_once(',').and_then(|(media_type, data)| {
        if media_type.ends_with("base64") {
            STANDARD_NO_PAD.decode(data.trim_end_matches('=')).ok()
        } else {
            Some(percent_decode_str(data).collect())
        }
    });
    let json = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    json.map(Secret::Inline).ok_or(InvalidDataUrl)
}

fn parse_path(text: &str) -> PathBuf {
    match text.strip_prefix("file://").or(text.strip_prefix("file:")) {
        Some(path) => percent_decode_str(path.trim()).decode_utf8_lossy().into_owned().into(),
        None => text.into(),
    }
}

/// A JSON object or `name:value,name:value`, without the empty values.
fn parse_map(params: &str) -> Result<BTreeMap<String, String>, ParamsError> {
    let mut map = BTreeMap::new();
    if params.starts_with('{') {
        let json: BTreeMap<String, Value> =
            serde_json::from_str(params).map_err(|e| ParamsError::Json { column: e.column() })?;
        map.extend(json.into_iter().filter_map(|(name, value)| Some((name, value.as_str()?.trim().to_owned()))));
    } else {
        for pair in params.split(',').filter(|pair| !pair.trim().is_empty()) {
            let (name, value) =
                pair.split_once(':').ok_or(ParamsError::Expected("a JSON object or name:value,name:value"))?;
            map.insert(name.trim().to_owned(), value.trim().to_owned());
        }
    }
    map.retain(|_, value| !value.is_empty());
    Ok(map)
}
