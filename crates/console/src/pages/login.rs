//! Who is not known yet.

use axum::extract::State;
use maud::{Markup, html};

use super::{Answer, Here};
use crate::Console;

pub(crate) async fn login(State(console): Here) -> Answer {
    Ok(log_in(&console, false))
}

pub(crate) fn log_in(console: &Console, failed: bool) -> Markup {
    let body = html! {
        h1 { "Log in" }
        section class="card" {
            @if failed { p class="note bad" role="alert" { "Nobody has this token." } }
            @if console.parts.access.has_login() {
                form method="post" action="/login" class="row" {
                    label class="field" { "Your token" input type="password" name="token" required autocomplete="current-password" autofocus; }
                    button class="main" { "Log in" }
                }
            } @else { p { "Nobody logs in here. " a href="/" { "To the overview" } } }
        }
    };
    console.page(None, "/login", "Log in", None, body)
}
