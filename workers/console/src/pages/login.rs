//! The login page, and its forms that start and end a session.

use std::sync::Arc;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::{Extension, Form};
use maud::{Markup, html};

use super::PageResult;
use crate::HttpError;
use crate::access::User;
use crate::commands::{Fields, Pairs};
use crate::site::Site;

pub(crate) async fn login(Extension(site): Extension<Arc<Site>>) -> PageResult {
    Ok(login_page(&site, false))
}

fn login_page(site: &Site, failed: bool) -> Markup {
    let body = html! {
        h1 { "Log in" }
        section class="card" {
            @if failed { p class="note bad" role="alert" { "Unknown token." } }
            @if site.access.has_login() {
                form method="post" action="/login" class="row" {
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
    let token = Fields(fields);
    let failed = |e| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{e}"));
    match site.access.log_in(token.required("token")?).map_err(failed)? {
        Some(cookie) => with_cookie(&cookie, "/"),
        None => {
            // Tokens are too long to guess, but slow down attempts anyway.
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
            Ok((StatusCode::UNAUTHORIZED, login_page(&site, true)).into_response())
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
