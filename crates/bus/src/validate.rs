//! Validates names, values and events, so that all implementations accept the same input.

use trimtab_events::Event;

use crate::error::refused;
use crate::{BusError, Result, Role};

/// The maximum size of a document.
pub const MAX_VALUE_BYTES: usize = 512 * 1024;

/// The maximum length of a bucket name or key. Both become part of a subject.
const MAX_NAME_BYTES: usize = 512;

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

/// Whether `name` is valid as one token of a subject.
pub(crate) fn is_token(name: &str) -> bool {
    !name.is_empty() && name.len() <= MAX_NAME_BYTES && name.bytes().all(is_name_byte)
}

/// Checks that a bucket name consists of `[A-Za-z0-9_-]` and is not reserved.
pub(crate) fn bucket(bucket: &str) -> Result<()> {
    if bucket == "lease" {
        return Err(refused("use bucket lease", "the name is reserved for leases; choose another one"));
    }
    if !is_token(bucket) {
        return Err(refused(
            format!("use bucket {bucket:?}"),
            "a bucket name must have 1 to 512 characters from A-Z a-z 0-9 _ -",
        ));
    }
    Ok(())
}

/// Checks that a key consists of non-empty parts of `[A-Za-z0-9_-]`, separated by `.` or `/`.
pub(crate) fn key(bucket: &str, key: &str) -> Result<()> {
    let has_valid_length = !key.is_empty() && key.len() <= MAX_NAME_BYTES;
    if !has_valid_length || !key.split(['.', '/']).all(|part| !part.is_empty() && part.bytes().all(is_name_byte)) {
        return Err(refused(
            format!("use key {key:?} of bucket {bucket}"),
            "a key must have 1 to 512 characters, in non-empty parts of A-Z a-z 0-9 _ - separated by '.' or '/'",
        ));
    }
    Ok(())
}

/// Checks the bucket and the key of a document.
pub(crate) fn document(bucket: &str, key: &str) -> Result<()> {
    self::bucket(bucket)?;
    self::key(bucket, key)
}

/// Checks a bucket and a key prefix, which may end anywhere in a key.
pub(crate) fn prefix(bucket: &str, prefix: &str) -> Result<()> {
    self::bucket(bucket)?;
    if prefix.len() > MAX_NAME_BYTES || !prefix.bytes().all(|b| is_name_byte(b) || b == b'.' || b == b'/') {
        return Err(refused(
            format!("list keys of bucket {bucket} with prefix {prefix:?}"),
            "a prefix must have at most 512 characters from A-Z a-z 0-9 _ - . /",
        ));
    }
    Ok(())
}

/// Checks the size of a value.
pub(crate) fn value(bucket: &str, key: &str, value: &[u8]) -> Result<()> {
    if value.len() > MAX_VALUE_BYTES {
        let why = format!("the value has {} bytes; the limit is {MAX_VALUE_BYTES}", value.len());
        return Err(refused(format!("write document {bucket}/{key}"), why));
    }
    Ok(())
}

/// Checks a lease's name, which follows the rules for keys, and its holder's name.
pub(crate) fn lease(name: &str, holder: &str) -> Result<()> {
    key("lease", name)?;
    if holder.is_empty() || holder.len() > MAX_NAME_BYTES {
        return Err(refused(format!("acquire lease {name}"), "the holder's name must have 1 to 512 bytes"));
    }
    Ok(())
}

/// Checks a target's name, which becomes part of subjects and of consumer names.
#[cfg(feature = "nats")]
pub(crate) fn target(name: &str) -> Result<()> {
    if !is_token(name) {
        let why = "a target name must have 1 to 512 characters from A-Z a-z 0-9 _ -";
        return Err(refused(format!("use target {name:?}"), why));
    }
    Ok(())
}

/// Checks that `role` has a single queue.
pub(crate) fn single_queue_role(role: Role) -> Result<()> {
    if Role::LANED.contains(&role) {
        return Err(refused(format!("receive events for {}", role.name()), "this role has lanes; use take_lane"));
    }
    Ok(())
}

/// Checks that `role` has lanes and that `lane` is a valid token.
pub(crate) fn lane(role: Role, lane: &str) -> Result<()> {
    if !Role::LANED.contains(&role) || !is_token(lane) {
        return Err(refused(
            format!("receive events for {} in lane {lane:?}", role.name()),
            "the role must have lanes, and the lane must have 1 to 512 characters from A-Z a-z 0-9 _ -",
        ));
    }
    Ok(())
}

/// Checks the attributes of an event that become part of its subject or headers, and returns the role that receives it.
pub(crate) fn event(event: &Event) -> Result<Role> {
    let unfit = |why| BusError::Unfit { id: event.id.clone(), why };
    let role =
        Role::of(event).ok_or_else(|| unfit(format!("unknown event type {:?}; no queue accepts it", event.kind)))?;
    for (name, value) in [("target", &event.target), ("action", &event.action), ("key", &event.key)] {
        if !is_token(value) {
            let why = format!("the {name} {value:?} must have 1 to 512 characters from A-Z a-z 0-9 _ -");
            return Err(unfit(why));
        }
    }
    // The id becomes a header, and is stored for deduplication.
    if event.id.is_empty() || event.id.len() > MAX_NAME_BYTES || !event.id.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(unfit("the id must have 1 to 512 printable ASCII characters without spaces".to_owned()));
    }
    Ok(role)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_parts_with_separators_between_them() {
        for good in ["a", "a.b", "a/b", "a-b_c/d.e/0", "A"] {
            assert!(key("b", good).is_ok(), "{good}");
        }
        for bad in ["", "/", "a/", "/a", "a//b", "a..b", "a b", "a*", "a>", "ä", "a\0", "a=b", "a\n"] {
            assert!(key("b", bad).is_err(), "{bad}");
        }
        assert!(key("b", &"a".repeat(513)).is_err());
        assert!(
            bucket("a.b").is_err()
                && bucket("").is_err()
                && bucket("a/b").is_err()
                && bucket("lease").is_err()
                && bucket("a-b_1").is_ok()
        );
        assert!(prefix("b", "a/").is_ok() && prefix("b", "").is_ok() && prefix("b", ">").is_err());
    }
}
