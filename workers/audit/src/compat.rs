//! Deprecated names.

use crate::notify::Notifier;

/// The former name of [`Notifier`].
#[deprecated(note = "renamed to `Notifier`")]
pub type Notify = Notifier;
