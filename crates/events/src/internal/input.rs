//! Reads the files that users supply. Each may be a pipe, may start with a byte order mark, and has a size limit.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

/// The byte order mark of UTF-8, for readers that stream their input.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A kind of input file. `docs/reference.md` lists the limits.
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
    /// A metadata snapshot. It is streamed, so the limit applies only to a pipe.
    Snapshot,
    /// An audit log. It is streamed, so the limit applies only to a pipe.
    AuditLog,
}

impl Input {
    /// The largest accepted size, in MiB.
    pub const fn limit_mib(self) -> u64 {
        match self {
            Input::Secret | Input::NatsContext => 1,
            Input::Configuration | Input::Pem | Input::ConsoleUsers | Input::Properties => 16,
            Input::TopicPolicies | Input::Protections => 256,
            Input::Plan => 2048,
            Input::Snapshot | Input::AuditLog => 16 * 1024,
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
            Input::Snapshot => "snapshot",
            Input::AuditLog => "audit log",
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
        let path = locate(path);
        self.read_or_recall(&path).and_then(decode).map_err(|cause| self.error(&path, cause))
    }

    /// Passes the content that [`Input::read`] would return to `consume`, once. Only UTF-16 is held in memory.
    pub fn stream<T>(self, path: &Path, consume: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> Result<T, InputError> {
        let (limit, too_large) = (self.limit_mib() << 20, Cause::TooLarge { limit_mib: self.limit_mib() });
        let read = || {
            let (mut file, mut start) = (File::open(locate(path))?.take(limit + 1), Vec::new());
            if file.get_ref().metadata()?.len() > limit {
                return Err(too_large);
            }
            file.by_ref().take(1024).read_to_end(&mut start)?;
            if matches!(start[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
                file.read_to_end(&mut start)?;
            }
            let consumed = consume(&mut decode(start)?.as_slice().chain(&mut file))?;
            if file.limit() == 0 { Err(too_large) } else { Ok(consumed) }
        };
        read().map_err(|cause| self.error(path, cause))
    }

    /// For a library that opens the file itself: the file, or a copy if it is a pipe or has a byte order mark.
    pub fn plain_file(self, path: &Path) -> Result<PathBuf, InputError> {
        static COPIES: Memo<Vec<u8>, Arc<File>> = Memo::new();

        let path = locate(path);
        let make_plain = |raw: Vec<u8>| {
            // The parser of properties handles encodings as a broker does.
            let plain = if self == Input::Properties { raw.clone() } else { decode(raw.clone())? };
            if plain == raw && path.is_file() {
                return Ok(path.clone());
            }
            let copy = COPIES.recall(plain.clone(), || {
                // A secret that came through a pipe should stay off the disk.
                let mut copy =
                    tempfile::tempfile_in("/dev/shm").or_else(|_| tempfile::tempfile()).map_err(Cause::copy)?;
                copy.write_all(&plain).map_err(Cause::copy)?;
                Ok(Arc::new(copy))
            })?;
            Ok(path_of(&copy))
        };
        self.read_or_recall(&path).and_then(make_plain).map_err(|cause| self.error(&path, cause))
    }

    /// For a large input that is streamed several times: the file, or a temporary copy if it is a pipe.
    pub fn seekable_file(self, path: &Path) -> Result<PathBuf, InputError> {
        static COPIES: Memo<(PathBuf, u64), Arc<File>> = Memo::new();

        let Some(pipe) = path.metadata().ok().filter(|found| found.file_type().is_fifo()) else {
            return Ok(if path.exists() { path.to_owned() } else { locate(path) });
        };
        let copy = COPIES.recall((locate(path), pipe.ino()), || {
            let (mut copy, limit) = (tempfile::tempfile().map_err(Cause::copy)?, self.limit_mib() << 20);
            let size = io::copy(&mut File::open(path)?.take(limit + 1), &mut copy).map_err(Cause::copy)?;
            if size > limit { Err(Cause::TooLarge { limit_mib: self.limit_mib() }) } else { Ok(Arc::new(copy)) }
        });
        copy.map(|copy| path_of(&copy)).map_err(|cause| self.error(path, cause))
    }

    fn read_or_recall(self, path: &Path) -> Result<Vec<u8>, Cause> {
        static PIPES: Memo<(PathBuf, u64), Vec<u8>> = Memo::new();

        let metadata = std::fs::metadata(path)?;
        if metadata.is_file() || metadata.is_dir() {
            return self.read_limited(path, metadata.len());
        }
        PIPES.recall((path.to_owned(), metadata.ino()), || self.read_limited(path, 0))
    }

    fn read_limited(self, path: &Path, known_size: u64) -> Result<Vec<u8>, Cause> {
        let (limit, too_large) = (self.limit_mib() << 20, Cause::TooLarge { limit_mib: self.limit_mib() });
        if known_size > limit {
            return Err(too_large);
        }
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(known_size as usize).map_err(io::Error::from)?;
        File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > limit { Err(too_large) } else { Ok(bytes) }
    }

    fn error(self, path: &Path, cause: Cause) -> InputError {
        let is_hidden = matches!(self, Input::Secret | Input::Pem | Input::ConsoleUsers) && resembles_secret(path);
        match is_hidden {
            true => InputError { input: self, path: "***".into(), cause: Cause::SecretAsPath },
            false => InputError { input: self, path: locate(path), cause },
        }
    }
}

/// Keeps results for the life of the process. A pipe that blocks does not delay the readers of another.
struct Memo<K, V>(Mutex<BTreeMap<K, Slot<V>>>);
type Slot<V> = Arc<OnceLock<Result<V, Cause>>>;

impl<K: Ord, V: Clone> Memo<K, V> {
    const fn new() -> Self {
        Memo(Mutex::new(BTreeMap::new()))
    }

    fn recall(&self, key: K, read: impl FnOnce() -> Result<V, Cause>) -> Result<V, Cause> {
        let slot = self.0.lock().entry(key).or_default().clone();
        slot.get_or_init(read).clone()
    }
}

/// A copy has no name, so even a killed process leaves nothing behind.
fn path_of(copy: &File) -> PathBuf {
    format!("/proc/self/fd/{}", copy.as_raw_fd()).into()
}

/// Replaces a leading `~` with `$HOME`. `None` if that is not set, and for `~user`.
pub fn expand_home(path: &Path) -> Option<PathBuf> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") {
        return Some(path.to_owned());
    }
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty())?;
    Some(Path::new(&home).join(path.strip_prefix("~").ok()?))
}

/// The absolute path. A shell does not expand the `~` in `--flag=~/file`.
fn locate(path: &Path) -> PathBuf {
    let path = expand_home(path).filter(|_| !path.exists()).unwrap_or_else(|| path.to_owned());
    std::path::absolute(&path).unwrap_or(path)
}

/// The absolute path for output, or `***` if it [resembles a secret](resembles_secret).
pub fn display_path(path: &Path) -> String {
    let path = locate(path);
    if resembles_secret(&path) { "***".to_owned() } else { path.display().to_string() }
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
    /// No temporary copy could be made.
    #[error("cannot make a temporary copy: {0}; set TMPDIR to a writable directory with enough space")]
    Copy(#[source] Arc<io::Error>),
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

impl Cause {
    fn copy(error: io::Error) -> Cause {
        Cause::Copy(Arc::new(error))
    }
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Cause {
        Cause::Io(Arc::new(error))
    }
}

#[cfg(test)]
mod tests {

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
