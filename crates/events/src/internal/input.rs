//! Reads the files that users supply. Each may be a pipe, may start with a byte order mark, and has a size limit.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// The byte order mark of UTF-8, for readers that stream their input.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A kind of input file. `docs/values.md` lists the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// trimtab's TOML file.
    Configuration,
    /// A token, password, seed, credentials file or OAuth2 key.
    Secret,
    /// Certificates or a private key.
    Pem,
    /// The users of the console.
    ConsoleUsers,
    /// Java properties, such as `broker.conf`.
    Properties,
    /// A context of the `nats` CLI.
    NatsContext,
    /// Pulsar's topic-level policies.
    TopicPolicies,
    /// Exported protections.
    Protections,
    /// A saved plan.
    Plan,
}

impl Input {
    /// The largest accepted size, in MiB.
    pub const fn limit_mib(self) -> u64 {
        match self {
            Input::Secret | Input::NatsContext => 1,
            Input::Configuration | Input::Pem | Input::ConsoleUsers | Input::Properties => 16,
            Input::TopicPolicies | Input::Protections => 256,
            Input::Plan => 2048,
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Input::Configuration => "configuration file",
            Input::Secret => "secret file",
            Input::Pem => "PEM file",
            Input::ConsoleUsers => "console users file",
            Input::Properties => "properties file",
            Input::NatsContext => "context file",
            Input::TopicPolicies => "topic policies file",
            Input::Protections => "protections file",
            Input::Plan => "plan",
        }
    }

    /// Reads a file of this kind as text. See [`Input::read`].
    pub fn read_text(self, path: &Path) -> Result<String, InputError> {
        String::from_utf8(self.read(path)?).map_err(|error| {
            let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            self.error(path, Cause::NotUtf8 { line: valid.split(|byte| *byte == b'\n').count() })
        })
    }

    /// Reads a file of this kind, without its byte order mark. UTF-16 with a mark becomes UTF-8.
    ///
    /// A regular file is read on every call, so a rotated secret takes effect. A pipe is read once, and later calls
    /// return the same result.
    pub fn read(self, path: &Path) -> Result<Vec<u8>, InputError> {
        self.read_or_recall(path).map_err(|cause| self.error(path, cause))
    }

    fn read_or_recall(self, path: &Path) -> Result<Vec<u8>, Cause> {
        type Content = Arc<OnceLock<Result<Vec<u8>, Cause>>>;
        static PIPES: Mutex<BTreeMap<(PathBuf, u64), Content>> = Mutex::new(BTreeMap::new());

        let metadata = std::fs::metadata(path)?;
        if metadata.is_file() || metadata.is_dir() {
            return self.read_limited(path, metadata.len());
        }
        let key = (std::path::absolute(path)?, metadata.ino());
        let content = PIPES.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default().clone();
        content.get_or_init(|| self.read_limited(path, 0)).clone()
    }

    fn read_limited(self, path: &Path, known_size: u64) -> Result<Vec<u8>, Cause> {
        let (limit, too_large) = (self.limit_mib() << 20, Cause::TooLarge { limit_mib: self.limit_mib() });
        if known_size > limit {
            return Err(too_large);
        }
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(known_size as usize).map_err(io::Error::from)?;
        File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > limit { Err(too_large) } else { decode(bytes) }
    }

    fn error(self, path: &Path, cause: Cause) -> InputError {
        let is_hidden = matches!(self, Input::Secret | Input::Pem | Input::ConsoleUsers) && resembles_secret(path);
        match is_hidden {
            true => InputError { input: self, path: "***".into(), cause: Cause::SecretAsPath },
            false => InputError { input: self, path: std::path::absolute(path).unwrap_or(path.into()), cause },
        }
    }
}

fn decode(mut bytes: Vec<u8>) -> Result<Vec<u8>, Cause> {
    let unit = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            let marks = bytes.chunks(BYTE_ORDER_MARK.len()).take_while(|start| *start == BYTE_ORDER_MARK).count();
            bytes.drain(..marks * BYTE_ORDER_MARK.len());
            return Ok(bytes);
        }
    };
    let (pairs, []) = bytes[2..].as_chunks() else { return Err(Cause::InvalidUtf16) };
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    text.map(String::into_bytes).map_err(|_| Cause::InvalidUtf16)
}

/// Whether a path names no file and looks like a secret that was given in place of its file.
pub fn resembles_secret(path: &Path) -> bool {
    // The existing start is left out: it may be the directory against which the value was resolved.
    let existing = path.ancestors().find(|start| start.symlink_metadata().is_ok());
    let missing = existing.and_then(|start| path.strip_prefix(start).ok()).unwrap_or(path).to_string_lossy();
    let is_mixed = |text: &str| text.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase());
    missing.contains(|c: char| c.is_control() || ":=+{!#%&*".contains(c))
        || missing.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word.len() >= 16 && is_mixed(word))
        || (!missing.contains(['/', '.']) && is_mixed(&missing))
}

/// An input file could not be read. The message is complete, and never contains a secret given as the path.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the {} {}: {cause}", input.noun(), path.display())]
pub struct InputError {
    input: Input,
    path: PathBuf,
    /// What went wrong.
    pub cause: Cause,
}

/// Why an input file could not be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Cause {
    /// The operating system refused.
    #[error("{0}; check the path and its permissions")]
    Io(#[source] Arc<io::Error>),
    /// The file exceeds the limit of its kind.
    #[error("larger than the limit of {limit_mib} MiB; check that this is the right file, or make it smaller")]
    TooLarge {
        /// The limit.
        limit_mib: u64,
    },
    /// The file is binary, or has a legacy encoding.
    #[error("line {line} is not UTF-8; save the file as UTF-8")]
    NotUtf8 {
        /// The first invalid line, from 1.
        line: usize,
    },
    /// The content does not fit its byte order mark.
    #[error("invalid UTF-16; save the file as UTF-8")]
    InvalidUtf16,
    /// See [`resembles_secret`].
    #[error("no such file, and the value looks like a secret; store the secret in a file and give that file's path")]
    SecretAsPath,
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Cause {
        Cause::Io(Arc::new(error))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsRawFd;

    use super::*;

    fn read_pipe_twice(content: &[u8]) -> [Result<String, InputError>; 2] {
        let (reader, mut writer) = io::pipe().unwrap();
        let content = content.to_vec();
        std::thread::spawn(move || writer.write_all(&content));
        let path = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
        [(); 2].map(|()| Input::Secret.read_text(&path))
    }

    #[test]
    fn input_pipe_gives_the_same_text_in_every_encoding() {
        for content in [&b"a\xc3\xa9"[..], b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"] {
            assert_eq!(read_pipe_twice(content).map(Result::unwrap), ["aé", "aé"]);
        }
        assert!(matches!(read_pipe_twice(b"a\n\xe9")[0], Err(InputError { cause: Cause::NotUtf8 { line: 2 }, .. })));
        assert!(matches!(read_pipe_twice(b"\xff\xfea")[0], Err(InputError { cause: Cause::InvalidUtf16, .. })));
    }

    #[test]
    fn input_over_the_limit_is_refused_on_every_read() {
        assert!(read_pipe_twice(&vec![b'a'; 1 << 20])[0].is_ok());
        for result in read_pipe_twice(&vec![b'a'; (1 << 20) + 9]) {
            assert!(matches!(result.unwrap_err().cause, Cause::TooLarge { limit_mib: 1 }));
        }
    }

    #[test]
    fn input_error_shows_a_path_but_no_secret() {
        let is_shown = |path: &str| format!("{0} {0:?}", Input::Secret.read(path.as_ref()).unwrap_err()).contains(path);
        for secret in ["eyJhbGciOiJIUzI1NiJ9.e30.c2ln", "user:password", "hunter2", "/dev/hunter2", "ab/cd+ef=="] {
            assert!(!is_shown(secret), "{secret}");
        }
        for path in ["token", "east2.creds", "/no-such/k8s/token", "/dev"] {
            assert!(is_shown(path), "{path}");
        }
    }
}
