//! Combines flags, configuration, contexts and the environment into the settings of one NATS connection.

use std::path::PathBuf;

use trimtab_bus::{Credentials, NatsOptions, NatsSettings, Tls};
use trimtab_events::secret::{Secret, SecretUrl};
use trimtab_runtime::internal::systems::JETSTREAM;

use crate::config::nats_access::{Access, Login, check_domain};
use crate::config::types::convert;
use crate::config::{AccountSettings, ProcessConfig, secret};
use crate::error::Usage;

/// The connection to one account of the target.
pub(super) fn target(config: &ProcessConfig, url: &str, account: &AccountSettings) -> anyhow::Result<NatsSettings> {
    let (section, context) = (&config.jetstream, &config.target_context);
    let configured = Access {
        choices: "jetstream.accounts.user with jetstream.accounts.password_file, jetstream.accounts.nkey_file, \
                  jetstream.accounts.creds_file, jetstream.token_file"
            .to_owned(),
        url: None,
        login: Login {
            user: account.user.clone(),
            password_file: convert(&account.password_file),
            token_file: convert(&section.token_file),
            nkey_file: convert(&account.nkey_file),
            creds_file: convert(&account.creds_file),
            ..Login::default()
        },
        ca_file: convert(&section.ca_file),
        cert_file: convert(&section.cert_file),
        key_file: convert(&section.key_file),
        tls_first: section.tls_first,
        domain: section.domain.clone(),
        inbox_prefix: account.inbox_prefix.clone(),
    };
    if config.has_other_targets() {
        // Flags, contexts and variables are the bus's, so that one server's login is not sent to all others.
        return combine(url, stored(configured, url, context));
    }
    let (flags, mut environment) = (command_line(config, url), Access::from_environment());
    if section.accounts.len() > 1 {
        if flags.iter().any(has_login) {
            let why =
                "the command line gives one login, but jetstream.accounts lists several accounts; remove one of them";
            anyhow::bail!(Usage(why.to_owned()));
        }
        environment.login = Login::default();
    }
    combine(url, flags.into_iter().chain(stored(configured, url, context)).chain([environment]).collect())
}

/// The connection to the bus.
///
/// The account and the domain select the store of protections. `protect` and `apply` must find the same one, so flags
/// that may be meant for the target never override `[nats]`.
pub(super) fn bus(config: &ProcessConfig, url: &str) -> anyhow::Result<NatsSettings> {
    let configured =
        Access { tls_first: config.nats.tls_first, domain: config.nats.domain.clone(), ..bus_section(config) };
    let stored = stored(configured, url, &config.bus_context);
    let (given, environment) = (&config.nats_flags, [Access::from_environment()]);
    if given.bus_only {
        return combine(url, command_line(config, url).into_iter().chain(stored).chain(environment).collect());
    }
    let is_bus = |other: &str| SecretUrl::new(other).without_credentials() == SecretUrl::new(url).without_credentials();
    let context = given.context.iter().filter(|context| context.address().is_none_or(|address| is_bus(&address)));
    let flags: Vec<Access> = [&given.access].into_iter().chain(context).cloned().collect();
    let has_domain = |sources: &[Access]| sources.iter().any(|source| source.domain.is_some());
    let jetstream = config.system == JETSTREAM && !config.has_other_targets();
    if jetstream && has_domain(&flags) && !has_domain(&stored) {
        let why = "the JetStream domain of --js-domain or --context could be the target's or the bus's, and the bus \
             stores the protections; set nats.domain to the bus's domain, or use jetstream.domain instead of the \
             flag";
        anyhow::bail!(Usage(why.to_owned()));
    }
    if jetstream && given.has_target && !config.jetstream.url.as_deref().is_some_and(is_bus) {
        // The flags and variables are the target's, and are not sent to another server.
        return combine(url, stored);
    }
    combine(url, stored.into_iter().chain(flags).chain(environment).collect())
}

/// The connection to a server that trimtab started itself, which no flag, context or variable is meant for.
pub(super) fn spawned_bus(config: &ProcessConfig, url: &str) -> anyhow::Result<NatsSettings> {
    combine(url, vec![bus_section(config)])
}

fn bus_section(config: &ProcessConfig) -> Access {
    let section = &config.nats;
    Access {
        choices: "nats.user with nats.password_file, nats.nkey_file, nats.creds_file, nats.token_file".to_owned(),
        login: Login {
            user: section.user.clone(),
            password_file: convert(&section.password_file),
            token_file: convert(&config.nats.token_file),
            nkey_file: convert(&section.nkey_file),
            creds_file: convert(&section.creds_file),
            ..Login::default()
        },
        ca_file: convert(&section.ca_file),
        cert_file: convert(&section.cert_file),
        key_file: convert(&section.key_file),
        inbox_prefix: section.inbox_prefix.clone(),
        ..Access::default()
    }
}

/// The flags, then `--context`. Credentials in the address override those of a context.
fn command_line(config: &ProcessConfig, url: &str) -> Vec<Access> {
    let flags = &config.nats_flags;
    let context = flags.context.iter().flat_map(|context| [in_address(url), context.clone()]);
    [flags.access.clone()].into_iter().chain(context).collect()
}

/// The section's keys, then the address, then the section's context.
fn stored(section: Access, url: &str, context: &Option<Access>) -> Vec<Access> {
    [section, in_address(url)].into_iter().chain(context.clone()).collect()
}

fn in_address(url: &str) -> Access {
    let login = match SecretUrl::new(url).logins().into_iter().next() {
        Some((user, password @ Some(_))) => {
            Login { user: Some(user.expose().to_owned()), password, ..Login::default() }
        }
        Some((token, None)) => Login { token: Some(token), ..Login::default() },
        None => Login::default(),
    };
    Access { login, ..Access::default() }
}

fn has_login(source: &Access) -> bool {
    source.login != Login::default()
}

/// Takes each setting from the first source that has it. A login and a certificate with its key are taken as a whole.
fn combine(url: &str, sources: Vec<Access>) -> anyhow::Result<NatsSettings> {
    let url = SecretUrl::new(url);
    Credentials::from_url(&url).map_err(Usage)?;
    sources.iter().try_for_each(refuse_inline_secrets)?;
    let identity = sources.iter().find(|source| source.cert_file.is_some() || source.key_file.is_some());
    let (cert, key) = identity.map(|source| (source.cert_file.clone(), source.key_file.clone())).unwrap_or_default();
    let ca = sources.iter().find_map(|source| source.ca_file.clone());
    let tls_first = sources.iter().any(|source| source.tls_first);
    let mut settings = NatsSettings::from(NatsOptions {
        servers: url.without_credentials().split(',').map(|url| url.trim().to_owned()).collect(),
        credentials: sources.iter().find(|source| has_login(source)).map(credentials).transpose()?.unwrap_or_default(),
        tls: Tls { required: ca.is_some() || cert.is_some() || tls_first, ca, cert, key },
        inbox_prefix: sources.iter().find_map(|source| source.inbox_prefix.clone()),
        ..NatsOptions::default()
    });
    settings.tls_first = tls_first;
    settings.domain = sources.into_iter().find_map(|source| source.domain);
    settings.domain.as_deref().map(check_domain).transpose()?;
    Ok(settings)
}

/// An error about a missing file names the path, so a secret in place of a path is refused first.
fn refuse_inline_secrets(source: &Access) -> anyhow::Result<()> {
    let Login { nkey_file, creds_file, token_file, .. } = &source.login;
    let is_seed = |text: &str| nkeys::KeyPair::from_seed(text.trim()).is_ok();
    let is_secret =
        |text: &str| is_seed(text) || text.contains('\n') || text.contains("-----BEGIN") || text.starts_with("eyJ");
    let mut paths = [nkey_file, creds_file, token_file, &source.key_file].into_iter().flatten();
    if paths.any(|path| path.iter().any(|part| is_secret(&part.to_string_lossy())) && !path.exists()) {
        let why = "a NATS seed, key or credential was given in place of a file name; save it in a file and give that \
             file's path";
        anyhow::bail!(Usage(why.to_owned()));
    }
    Ok(())
}

fn credentials(source: &Access) -> anyhow::Result<Credentials> {
    let login = source.login.clone();
    let read = |inline: Option<Secret>, file: Option<PathBuf>| match inline {
        Some(value) => Ok(Some(value.expose().to_owned())),
        None => file.as_deref().map(secret).transpose(),
    };
    let (password, token) = (read(login.password, login.password_file)?, read(login.token, login.token_file)?);
    Ok(match (login.user, password, token, login.nkey_file, login.creds_file) {
        (Some(user), Some(password), None, None, None) => Credentials::UserPassword { user, password },
        (None, None, Some(token), None, None) => Credentials::Token(token),
        (None, None, None, Some(file), None) => Credentials::NkeySeedFile(file),
        (None, None, None, None, Some(file)) => Credentials::CredsFile(file),
        _ => anyhow::bail!(Usage(format!("give one of {}", source.choices))),
    })
}
