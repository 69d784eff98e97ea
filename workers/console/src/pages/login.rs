//! The login page, and its forms that start and end a session.

use std::sync::Arc;

use axum::extract::Query;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::{Extension, Form};
use maud::{Markup, html};

use super::{PageResult, percent_encode};
use crate::HttpError;
use crate::access::User;
use crate::commands::{Fields, Pairs};
use crate::site::Site;

/// The login page that leads on to `page`.
pub(crate) fn login_url(page: &str) -> String {
    if page == "/" { "/login".to_owned() } else { format!("/login?next={}", percent_encode(page)) }
}

/// The page to open after the login. Anything that a browser could read as another site is ignored.
fn next_page(fields: &Fields) -> &str {
    let is_plain = |page: &str| page.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    fields
        .optional("next")
        .filter(|page| page.starts_with('/') && !page.starts_with("//") && is_plain(page))
        .unwrap_or("/")
}

pub(crate) async fn login(
    Extension(site): Extension<Arc<Site>>,
    Query(query): Query<Vec<(String, String)>>,
) -> PageResult {
    Ok(login_page(&site, false, next_page(&Fields(query))))
}

fn login_page(site: &Site, failed: bool, next: &str) -> Markup {
    let body = html! {
        h1 { "Log in" }
        section class="card" {
            @if failed { p class="note bad" role="alert" { "Unknown token." } }
            @if site.access.has_login() {
                form method="post" action="/login" class="row" {
                    input type="hidden" name="next" value=(next);
                    label class="field" {
                        "Your token"
                        input type="password" name="token" required autocomplete="current-password" autofocus;
                    }
                    button class="main" { "Log in" }
                }
            } @else { p { "This console does not use token login. " a href="/" { "Back to the overview" } } }
        }
    };
    site.page(None, "/login", "Log in", None, body)
}

/// Starts a session.
pub(crate) async fn log_in(Extension(site): Extension<Arc<Site>>, Form(fields): Pairs) -> Result<Response, HttpError> {
    let fields = Fields(fields);
    let failed = |e| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{e}"));
    match site.access.log_in(fields.required("token")?).map_err(failed)? {
        Some(cookie) => with_cookie(&cookie, next_page(&fields)),
        None => {
            // Tokens are too long to guess, but slow down attempts anyway.
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
            Ok((StatusCode::UNAUTHORIZED, login_page(&site, true, next_page(&fields))).into_response())
        }
    }
}

/// Ends a session.
pub(crate) async fn log_out(
    Extension(site): Extension<Arc<Site>>,
    Extension(user): Extension<User>,
    _checked_form: Fields,
) -> Result<Response, HttpError> {
    with_cookie(&site.access.log_out(&user), "/login")
}

fn with_cookie(cookie: &str, page: &str) -> Result<Response, HttpError> {
    let value =
        HeaderValue::from_str(cookie).map_err(|e| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, e.to_string()))?;
    Ok(([(header::SET_COOKIE, value)], Redirect::to(page)).into_response())
}
