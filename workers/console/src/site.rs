//! What every route needs, with or without a connected target: its URL prefix, users and assets.

use std::sync::Arc;

use axum::Extension;
use axum::extract::rejection::ExtensionRejection;
use axum::extract::{FromRequestParts, Path};
use axum::http::header;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use sha2::{Digest, Sha256};

use crate::access::{Access, User};
use crate::{Console, HttpError};

/// The pages below one URL prefix.
pub(crate) struct Site {
    pub(crate) access: Access,
    pub(crate) assets: Assets,
    /// The target of the pages; `None` for the list of targets.
    pub(crate) target: Option<String>,
    /// The prefix of the pages' URLs. Empty unless the target is one of several.
    pub(crate) base: String,
    /// The names in the target switcher. Empty for a console with one target.
    pub(crate) targets: Vec<String>,
}

/// The console that a request is for, and the user whom the guard has authenticated.
pub(crate) struct Caller(pub(crate) Arc<Console>, pub(crate) User);

impl FromRequestParts<Arc<Console>> for Caller {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(request: &mut Parts, console: &Arc<Console>) -> Result<Caller, ExtensionRejection> {
        let Extension(user) = Extension::from_request_parts(request, console).await?;
        Ok(Caller(console.clone(), user))
    }
}

/// The URL prefix of one of several targets.
pub(crate) fn base_of(target: &str) -> String {
    format!("/targets/{target}")
}

impl Site {
    pub(crate) fn new(access: Access, target: Option<&str>, targets: Vec<String>) -> Arc<Site> {
        let base = target.filter(|_| !targets.is_empty()).map(base_of).unwrap_or_default();
        Arc::new(Site { access, assets: Assets::new(), target: target.map(str::to_owned), base, targets })
    }
}

const CSS: &str = include_str!("pages/assets/console.css");
const JS: &str = include_str!("pages/assets/console.js");

/// The URLs of the style sheet and the script. They contain a content hash, so browsers can cache them forever.
pub(super) struct Assets {
    pub(crate) css: String,
    pub(crate) js: String,
}

impl Assets {
    fn new() -> Assets {
        let name = |text: &str, end: &str| format!("/static/{}.{end}", &hex::encode(Sha256::digest(text))[..16]);
        Assets { css: name(CSS, "css"), js: name(JS, "js") }
    }
}

pub(super) async fn asset(
    Extension(site): Extension<Arc<Site>>,
    Path(name): Path<String>,
) -> Result<Response, HttpError> {
    let path = format!("/static/{name}");
    let (kind, text) = match path {
        path if path == site.assets.css => ("text/css; charset=utf-8", CSS),
        path if path == site.assets.js => ("text/javascript; charset=utf-8", JS),
        _ => return Err(HttpError::not_found("no such file")),
    };
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "public, max-age=31536000, immutable")];
    Ok((headers, text).into_response())
}
