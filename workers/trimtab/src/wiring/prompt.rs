//! Questions, answer checks and TOML formatting for `config init`. Each target uses them to write its own section.

use std::fmt::Write as _;
use std::io::BufRead;

use anyhow::Context as _;
use trimtab_events::internal::input::Input;
use trimtab_events::secret::SecretUrl;
use trimtab_targets::Connection;

use crate::error::Usage;

/// The number of attempts per question on a terminal. Piped input gets one.
const MAX_ATTEMPTS: usize = 5;

/// Asks questions on standard error and reads the answers.
pub(crate) struct Prompter<'a> {
    pub(crate) answers: &'a mut dyn BufRead,
    /// Whether the input is a terminal, so that an invalid answer can be corrected.
    pub(crate) is_interactive: bool,
    /// Accept every default without asking.
    pub(crate) defaults: bool,
}

impl Prompter<'_> {
    /// Asks until `read` accepts the answer. An empty line selects `proposed`, and `none` the empty value.
    pub(crate) fn ask<T>(
        &mut self,
        question: &str,
        proposed: &str,
        read: impl Fn(&str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let attempts = if self.is_interactive { MAX_ATTEMPTS } else { 1 };
        let mut last = String::new();
        for _ in 0..attempts {
            let shown = if proposed.is_empty() { "none" } else { proposed };
            let mut answer = String::new();
            if !self.defaults {
                eprint!("{question} [{shown}] ");
                if self.answers.read_line(&mut answer).context("cannot read the answer")? == 0 {
                    anyhow::bail!(Usage(format!(
                        "the input ended before {question:?}; nothing was written; use --defaults to skip the questions"
                    )));
                }
            }
            let answer = match answer.trim() {
                "" => proposed,
                "none" => "",
                given => given,
            };
            match read(answer) {
                Ok(value) => return Ok(value),
                Err(why) if self.is_interactive => eprintln!("  {why}"),
                Err(why) => last = why.to_string(),
            }
        }
        anyhow::bail!(Usage(format!("no valid answer to {question:?}: {last}; nothing was written")))
    }

    pub(crate) fn ask_yes_no(&mut self, question: &str, proposed: bool) -> anyhow::Result<bool> {
        self.ask(question, if proposed { "yes" } else { "no" }, |answer| match answer {
            "y" | "yes" => Ok(true),
            "n" | "no" => Ok(false),
            other => Err(anyhow::anyhow!("{other:?} is neither yes nor no")),
        })
    }

    /// Asks for an optional path. A relative one becomes absolute, because the file may be in another directory.
    pub(crate) fn ask_path(
        &mut self,
        question: &str,
        read: impl Fn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<Option<String>> {
        match self.ask_optional(question, read)? {
            Some(path) if !path.starts_with('~') => Ok(Some(std::path::absolute(path)?.display().to_string())),
            other => Ok(other),
        }
    }

    /// Asks a question whose answer may be empty.
    pub(crate) fn ask_optional(
        &mut self,
        question: &str,
        read: impl Fn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<Option<String>> {
        self.ask(question, "", |answer| match answer {
            "" => Ok(None),
            given => read(given).map(|()| Some(given.to_owned())),
        })
    }
}

pub(crate) fn check_duration(text: &str) -> anyhow::Result<()> {
    trimtab_runtime::values::parse_duration(text).map(drop).map_err(|why| Usage(why).into())
}

pub(crate) fn check_readable(text: &str) -> anyhow::Result<()> {
    Ok(Input::Secret.read(text.as_ref()).map(drop)?)
}

pub(crate) fn check_zk_address(text: &str) -> anyhow::Result<()> {
    Ok(Connection::parse(text).map(drop)?)
}

pub(crate) fn check_http_url(text: &str) -> anyhow::Result<()> {
    let is_valid = |url: reqwest::Url| matches!(url.scheme(), "http" | "https") && url.host_str().is_some();
    match reqwest::Url::parse(text).is_ok_and(is_valid) {
        true => Ok(()),
        false => Err(anyhow::anyhow!(
            "{:?} is not an address; expected http://host:port or https://host:port",
            SecretUrl::new(text)
        )),
    }
}

pub(crate) fn check_nats_urls(text: &str) -> anyhow::Result<()> {
    let is_valid = |url: &str| ["nats://", "tls://"].iter().any(|scheme| url.trim().starts_with(scheme));
    match text.split(',').all(is_valid) {
        true => Ok(()),
        false => Err(anyhow::anyhow!(
            "{:?} is not an address; expected nats://host:port or tls://host:port",
            SecretUrl::new(text)
        )),
    }
}

/// Formats `text` as a TOML string.
pub(crate) fn quote_toml(text: &str) -> String {
    // JSON escaping is valid TOML, except that JSON does not escape DEL.
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

/// Writes a commented key, or a commented-out example if there is no value.
pub(crate) fn write_optional_key(
    out: &mut String,
    key: &str,
    value: Option<&str>,
    comment: &str,
    example: &str,
) -> std::fmt::Result {
    writeln!(out, "# {comment}.")?;
    match value {
        Some(value) => writeln!(out, "{key} = {}", quote_toml(value)),
        None => writeln!(out, "# {key} = {}", quote_toml(example)),
    }
}
