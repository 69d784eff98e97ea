//! The login page.

use axum::extract::State;
use maud::{Markup, html};

use super::{ConsoleState, PageResult};
use crate::Console;

pub(crate) async fn login(State(console): ConsoleState) -> PageResult {
    Ok(log_in(&console, false))
}

pub(crate) fn log_in(console: &Console, failed: bool) -> Markup {
    let body = html! {
        h1 { "Log in" }
        section class="card" {
            @if failed { p class="note bad" role="alert" { "Unknown token." } }
            @if console.parts.access.has_login() {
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
    console.page(None, "/login", "Log in", None, body)
}
