//! Access control and security headers for every request.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};

use crate::access::{Grade, User, same_origin};
use crate::site::Site;
use crate::{HttpError, api, pages};

/// The maximum size of a request body, in bytes.
const MAX_BODY: usize = 256 * 1024;

/// The content security policy: same-origin resources only, and no inline scripts or styles.
const CONTENT_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Middleware for every request: checks the host, origin and role, renders errors, and sets the security headers.
async fn guard(
    State(site): State<Arc<Site>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let api = path.starts_with("/api/");
    // A target's routes see the path without their base.
    let page = request.uri().path_and_query().filter(|_| !is_mutating(&request));
    let page = format!("{}{}", site.base, page.map_or("/", |page| page.as_str()));
    let user = site.access.authenticate(peer, request.headers());
    let error = site.check_request(&request, user.as_ref());
    let response = match error {
        Some(error) => error.into_response(),
        None => {
            if let Some(user) = user.clone() {
                request.extensions_mut().insert(user);
            }
            request.extensions_mut().insert(site.clone());
            next.run(request).await
        }
    };
    let mut response = match response.extensions().get::<HttpError>() {
        Some(error) if api => api::error_response(error),
        Some(error) if error.status == StatusCode::UNAUTHORIZED && site.access.has_login() => {
            (StatusCode::SEE_OTHER, [(header::LOCATION, pages::login_url(&page))]).into_response()
        }
        Some(error) => pages::error_page(&site, user.as_ref(), error),
        None => response,
    };
    let headers = response.headers_mut();
    let set = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    for (name, value) in set {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.insert("cross-origin-opener-policy", HeaderValue::from_static("same-origin"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    if !headers.contains_key(header::CACHE_CONTROL) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

pub(crate) fn is_mutating(request: &Request) -> bool {
    ![Method::GET, Method::HEAD].contains(request.method())
}

impl Site {
    /// Puts `routes` behind the access control.
    pub(crate) fn guard(self: &Arc<Self>, routes: Router) -> Router {
        routes.layer(DefaultBodyLimit::max(MAX_BODY)).layer(middleware::from_fn_with_state(self.clone(), guard))
    }

    /// The reason to reject a request, if there is one.
    fn check_request(&self, request: &Request, user: Option<&User>) -> Option<HttpError> {
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        if !self.access.is_allowed_host(host) {
            let message = format!("the host name {host:?} is not allowed; add it to console.hosts");
            return Some(HttpError::new(StatusCode::MISDIRECTED_REQUEST, message));
        }
        let path = request.uri().path();
        let mutating = is_mutating(request);
        if mutating && !same_origin(request.headers()) {
            return Some(HttpError::new(StatusCode::FORBIDDEN, "cross-origin requests are not allowed"));
        }
        if path == "/login" || path.starts_with("/static/") {
            return None;
        }
        let Some(user) = user else {
            let message = match self.access.has_login() {
                true => "authentication required; log in or send a bearer token",
                false => "authentication required; connect through a trusted proxy that sets the identity header",
            };
            return Some(HttpError::new(StatusCode::UNAUTHORIZED, message));
        };
        if mutating && path != "/logout" && user.grade < Grade::Operator {
            let message = format!("{} has the viewer role; this request requires the operator role", user.name);
            return Some(HttpError::new(StatusCode::FORBIDDEN, message));
        }
        None
    }
}
