//! Types for the values that can contain a secret. `Debug` and serialisation mask it.
//!
//! None implements `Display`, so a value cannot get into a message by accident. Dereferencing gives the whole value.

use std::fmt;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use trimtab_events::internal::input::display_path;
use trimtab_events::secret::SecretUrl;

macro_rules! masked {
    ($(#[$attribute:meta])* $name:ident($owned:ty => $borrowed:ty), $mask:expr) => {
        #[derive(Clone, PartialEq, Eq, Deserialize, JsonSchema)]
        $(#[$attribute])*
        pub(crate) struct $name($owned);

        impl Deref for $name {
            type Target = $borrowed;

            fn deref(&self) -> &$borrowed {
                &self.0
            }
        }

        impl From<$owned> for $name {
            fn from(value: $owned) -> $name {
                $name(value)
            }
        }

        impl From<&str> for $name {
            fn from(value: &str) -> $name {
                $name(value.into())
            }
        }

        impl From<$name> for $owned {
            fn from(value: $name) -> $owned {
                value.0
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(&$mask(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                $mask(&self.0).fmt(f)
            }
        }
    };
}

masked! {
    /// One or more addresses, each of which may start with credentials.
    Address(String => str), SecretUrl::new
}

masked! {
    /// A URL whose path and query are secret too.
    Webhook(String => str), SecretUrl::webhook
}

masked! {
    /// A URL that may have a key in its query.
    Endpoint(String => str), mask_endpoint
}

masked! {
    /// The path of an input file. Users sometimes give the file's secret content instead.
    #[schemars(extend("x-type" = "path"))]
    InputPath(PathBuf => Path), display_path
}

fn mask_endpoint(url: &str) -> SecretUrl {
    if url.contains('?') { SecretUrl::webhook(url) } else { SecretUrl::new(url) }
}

/// Copies an optional setting into its plain type, or a flag into the type of its setting.
pub(crate) fn convert<A: Clone + Into<B>, B>(value: &Option<A>) -> Option<B> {
    value.clone().map(Into::into)
}

/// [`convert`] for a list.
pub(crate) fn convert_all<A: Clone + Into<B>, B>(values: &[A]) -> Vec<B> {
    values.iter().cloned().map(Into::into).collect()
}

/// Replaces a setting with its flag, if that is given.
pub(crate) fn apply_flag<A: Clone + Into<B>, B>(setting: &mut Option<B>, flag: &Option<A>) {
    *setting = convert(flag).or(setting.take());
}
