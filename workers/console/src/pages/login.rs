//! The login page.

use std::sync::Arc;

use axum::Extension;
use maud::{Markup, html};

use super::PageResult;
use crate::site::Site;

pub(crate) async fn login(Extension(site): Extension<Arc<Site>>) -> PageResult {
    Ok(log_in(&site, false))
}

pub(crate) fn log_in(site: &Site, failed: bool) -> Markup {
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
