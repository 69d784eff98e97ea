//! The owner and mode of the files that recovery creates, and checks of its own permissions.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::LazyLock;

use rustix::fs::{Access, AtFlags, CWD, XattrFlags, accessat, fsetxattr};
use rustix::process::{getegid, geteuid, getgroups};

use crate::error::{Error, Result};
use crate::file_names::{HIGH_WATERMARKS, METADATA_DIR, RECOVERY_POINTS};

const GROUP_READ_WRITE: u32 = 0o060;
const OTHER_READ_WRITE: u32 = 0o006;
const ACL_VERSION: u32 = 2;

/// A container can run as root without `CAP_CHOWN`, which is bit 0.
static MAY_CHOWN: LazyLock<bool> = LazyLock::new(|| {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bits = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
    bits.map_or_else(|| geteuid().is_root(), |bits| bits & 1 == 1)
});

/// A user, a group and permission bits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl Owner {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o777 }
    }

    pub(crate) fn of_path(path: &Path) -> Result<Self> {
        Ok(Self::of(&std::fs::metadata(path).map_err(Error::io("read the metadata of", path))?))
    }

    /// The owner of a file that the broker wrote. `meta.properties` does not qualify: root often formats the log dir.
    pub(crate) fn of_log_dir(dir: &Path) -> Result<Self> {
        let checkpoints = [HIGH_WATERMARKS, RECOVERY_POINTS].map(|name| dir.join(name));
        let entries = std::fs::read_dir(dir).map_err(Error::io("list log dir", dir))?;
        let partitions = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
        let partitions = partitions.filter(|path| !path.ends_with(METADATA_DIR));
        let model = checkpoints.into_iter().filter(|path| path.exists()).chain(partitions).next();
        Self::of_path(model.as_deref().unwrap_or(dir))
    }

    /// The same user and group, with access for the user only.
    pub(crate) fn private(self) -> Self {
        Self { mode: self.mode & 0o700, ..self }
    }

    /// The owner of the file that is replaced, unless this process cannot reproduce it.
    pub(crate) fn or_of(self, replaced: Option<&Metadata>) -> Self {
        replaced.map(Self::of).filter(|owner| owner.is_reproducible()).unwrap_or(self)
    }

    fn is_reproducible(self) -> bool {
        let in_group = || {
            getegid().as_raw() == self.gid
                || getgroups().is_ok_and(|groups| groups.iter().any(|gid| gid.as_raw() == self.gid))
        };
        geteuid().as_raw() == self.uid || *MAY_CHOWN || self.is_writable_without_user(in_group())
    }

    fn is_writable_without_user(self, has_group: bool) -> bool {
        let has = |bits| self.mode & bits == bits;
        has(OTHER_READ_WRITE) || (has_group && has(GROUP_READ_WRITE))
    }

    /// Fails if the broker could not write a file that this process creates in `directory`.
    pub(crate) fn check_reproducible(self, directory: &Path) -> Result<()> {
        if self.is_reproducible() { Ok(()) } else { Err(self.error(directory)) }
    }

    fn error(self, path: &Path) -> Error {
        Error::Owner { path: path.to_path_buf(), uid: self.uid }
    }

    /// Creates a file that the broker can write, replacing a leftover of that name.
    pub(crate) fn create_for_broker(self, path: &Path) -> Result<File> {
        self.create(path, true)
    }

    /// Creates a file that the broker never opens. It stays with this process's user if the owner cannot be set.
    pub(crate) fn create_file(self, path: &Path) -> Result<File> {
        self.create(path, false)
    }

    fn create(self, path: &Path, for_broker: bool) -> Result<File> {
        // `create_new` does not follow a link, which matters when root writes into the broker's directory.
        let open = || File::options().read(true).write(true).create_new(true).mode(0o600).open(path);
        let file = match open() {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => std::fs::remove_file(path).and_then(|()| open()),
            other => other,
        };
        let file = file.map_err(Error::io("create", path))?;
        let error = match (Self { mode: self.mode & 0o666, ..self }).apply(&file) {
            Ok(writable) if writable || !for_broker => return Ok(file),
            Ok(_) => self.error(path),
            Err(error) => Error::io("set the owner and mode of", path)(error),
        };
        let _ = std::fs::remove_file(path);
        Err(error)
    }

    /// Creates a directory. It stays with this process's user if the owner cannot be set.
    pub(crate) fn create_dir(self, path: &Path) -> io::Result<()> {
        std::fs::DirBuilder::new().mode(0o700).create(path)?;
        let owner = Self { mode: self.mode | 0o700, ..self };
        File::open(path).and_then(|directory| owner.apply(&directory)).map(drop).inspect_err(|_| {
            let _ = std::fs::remove_dir(path);
        })
    }

    /// Sets as much as this process may. Returns whether the intended user can write the file.
    fn apply(self, file: &File) -> io::Result<bool> {
        let chown = |uid, gid| match fchown(file, uid, gid) {
            // An id that is not mapped in this user namespace is invalid input.
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Ok(false),
            other => other.map(|()| true),
        };
        let now = file.metadata()?;
        let has_group = now.gid() == self.gid || chown(None, Some(self.gid))?;
        // Members of a different group get no more access than everyone has.
        let mode = if has_group { self.mode } else { self.mode & (0o707 | (self.mode & 0o007) << 3) };
        if now.mode() & 0o777 != mode {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        let has_user = now.uid() == self.uid || chown(Some(self.uid), None)?;
        if has_user || !self.is_writable_without_user(has_group) {
            return Ok(has_user);
        }
        // The broker's user need not be in the group. Without ACL support it must be.
        let _ = fsetxattr(file, "system.posix_acl_access", &self.acl(mode), XattrFlags::empty());
        Ok(true)
    }

    /// An access ACL in the kernel's format that equals `mode`, and gives this user the owner's permissions too.
    fn acl(self, mode: u32) -> Vec<u8> {
        let [user, group, other] = [6, 3, 0].map(|shift| mode >> shift & 0o7);
        // The tags are: owner, named user, group, mask, others.
        let entries = [(0x01, user), (0x02, user), (0x04, group), (0x10, user | group), (0x20, other)];
        let words = entries.into_iter().flat_map(|(tag, permissions)| [tag | permissions << 16, self.uid]);
        std::iter::once(ACL_VERSION).chain(words).flat_map(u32::to_le_bytes).collect()
    }
}

/// Fails if this process may not write to `path`, also on a read-only mount.
pub(crate) fn check_writable(path: &Path) -> Result<()> {
    accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS).map_err(|error| Error::io("write to", path)(error.into()))
}
