//! Chooses the broker at which a request starts, and tries the next one if it is down.

use std::sync::Arc;

use reqwest::{Method, Url};
use trimtab_target_api::{Class, Result, TargetError};

use super::{Admin, Answer, Verb};
use crate::outgoing::Checked;

impl Admin {
    /// Sends a request and follows its redirects.
    pub(super) async fn call(&self, method: Method, path: &str, what: &str, checked: Checked<'_>) -> Result<Answer> {
        self.call_with(&Verb { method, body: String::new() }, path, what, checked).await
    }

    pub(super) async fn call_with(&self, verb: &Verb, path: &str, what: &str, checked: Checked<'_>) -> Result<Answer> {
        // If the home is down, its bundles have no owner, and any other broker would preload one.
        let route = self.homes.route(path);
        let (urls, routed) = match &route {
            Some(route) if route.is_any_broker => {
                (self.least_busy_first(route.brokers.clone()).await?, route.path.as_str())
            }
            Some(route) => (route.brokers.clone(), route.path.as_str()),
            None => {
                let owners = self.least_busy_first(self.homes.owners_for_policies(path)).await?;
                ([owners, self.addresses().await?].concat(), path)
            }
        };
        let why = "no broker is registered in the metadata; start one, or give its address with --admin";
        let mut tried = Err(TargetError::new(Class::Invalid, what.to_owned(), why).into());
        for url in urls {
            tried = self.call_from(&url, verb, routed, what, checked).await;
            if let Some(route) = &route {
                self.homes.learn(route, tried.as_ref().ok());
            }
            // A request without a response may have been executed, which matters unless it only reads settings.
            let is_repeatable = verb.method == Method::GET && path.starts_with("brokers");
            if !tried.as_ref().is_err_and(|e| e.unsent || (is_repeatable && e.error.class() == Class::Transient)) {
                break;
            }
        }
        let tried = tried.map_err(|e| e.error);
        let unanswered = tried.as_ref().err().filter(|e| e.class() == Class::Transient).cloned();
        *self.unanswered.lock() = unanswered;
        tried
    }

    /// The addresses at which a call can start. Those that did not answer come last.
    pub(super) async fn addresses(&self) -> Result<Vec<Url>> {
        let urls = if self.urls.is_empty() { self.registered.lock().await.clone() } else { self.urls.clone() };
        let mut ranked = Vec::new();
        for url in urls {
            ranked.push((self.broker(&url).await?.health.lock().await.failed, url));
        }
        ranked.sort_by_key(|(failed, _)| *failed);
        Ok(ranked.into_iter().map(|(_, url)| url).collect())
    }

    async fn least_busy_first(&self, urls: Vec<Url>) -> Result<Vec<Url>> {
        let mut ranked = Vec::new();
        for url in urls {
            let broker = self.broker(&url).await?;
            let health = broker.health.lock().await;
            // Each call that waits or is in flight holds a reference.
            ranked.push(((health.failed, Arc::strong_count(&broker), health.last_call), url));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        Ok(ranked.into_iter().map(|(_, url)| url).collect())
    }
}
