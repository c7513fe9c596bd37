//! The permissions of a store's new files and directories. They are those that its root and its
//! private directory have in common, whatever the umask of the process is.

use std::fs::{self, DirBuilder, File as SystemFile, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{
    DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown,
};
use std::path::Path;

use rustix::fs::{fgetxattr, getxattr};

use super::fork::CloseOnFork;
use super::opening::{PRIVATE_DIR, open_dir, open_file, open_real_dir};
use super::system::has_call_filter;
use crate::disk::access::none_if_missing;

/// The mode bit of directories such as `/tmp`, whose entries belong to those who create them.
pub const STICKY: u32 = 0o1000;

/// The mode bit of directories whose entries inherit their group.
const SET_GROUP_ID: u32 = 0o2000;

/// The extended attributes with the ACL of a file, and with that which a directory passes on.
const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";

const USER: u32 = 0o700;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
pub const OTHERS_READ: u32 = 0o004;
const OTHERS_WRITE: u32 = 0o002;
const READ_WRITE: u32 = 0o666;

/// The permissions of new files and directories.
#[derive(Clone, Copy, Debug)]
pub enum Mode {
    /// It belongs to no store, so only the umask decides.
    Umask,
    /// The store is being created. The umask can reduce these permissions of a directory.
    Initial { bits: u32, group: Group },
    /// The store exists, and its directories have these permissions.
    Saved { bits: u32, group: Group },
}

/// The meaning of the permissions of the group.
#[derive(Clone, Copy, Debug)]
pub enum Group {
    /// They are those of the group with this id.
    Id(u32),
    /// They limit the entries of an access control list. See acl(5).
    Acl,
}

impl Mode {
    /// Returns the mode of the store at `root`. A new store is private, unless it is created in a
    /// directory that was set up for sharing.
    pub fn of_store(root: &Path) -> Self {
        if let Some(saved) = Self::saved(root, &root.join(PRIVATE_DIR)) {
            return saved;
        }
        // A store of RocketMQ has no private directory yet. Its checkpoint tells it from empty
        // directories that somebody has made for a new store.
        if root.join("checkpoint").exists()
            && let Some(saved) = Self::saved(root, &root.join("consumequeue"))
        {
            return saved;
        }
        for dir in root.ancestors() {
            let Ok(found) = fs::metadata(dir) else { continue };
            let inherited = found.mode() & SET_GROUP_ID;
            if has_acl(dir, DEFAULT_ACL) {
                return Self::Initial { bits: USER | GROUP | inherited, group: Group::Acl };
            }
            if inherited != 0 {
                let bits = USER | found.mode() & GROUP | inherited;
                return Self::Initial { bits, group: Group::Id(found.gid()) };
            }
            break;
        }
        Self::Initial { bits: USER, group: Group::Id(0) }
    }

    /// Returns the permissions that `root` and its directory `dir` have in common, if both exist.
    fn saved(root: &Path, dir: &Path) -> Option<Self> {
        let inner = fs::metadata(dir).ok()?;
        let outer = fs::metadata(root).ok()?;
        let bits = USER | inner.mode() & outer.mode() & (SET_GROUP_ID | GROUP | OTHERS);
        let is_acl = bits & GROUP != 0 && has_acl(dir, ACCESS_ACL);
        let group = if is_acl { Group::Acl } else { Group::Id(inner.gid()) };
        Some(Self::Saved { bits, group })
    }

    fn dir_bits(self) -> u32 {
        match self {
            Self::Umask => USER | GROUP | OTHERS,
            Self::Initial { bits, .. } | Self::Saved { bits, .. } => bits & !SET_GROUP_ID,
        }
    }

    /// Returns the permissions with which a file is created.
    pub fn file_bits(self) -> u32 {
        self.dir_bits() & READ_WRITE
    }

    /// Creates a file, and opens it for reading and writing. Fails if the name exists.
    pub fn create_file(self, path: &Path) -> io::Result<CloseOnFork<SystemFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(self.file_bits());
        let file = open_file(path, &options, 0)?;
        self.apply(&file)?;
        Ok(file)
    }

    /// Creates a directory. Fails if the name exists.
    pub fn create_dir(self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().mode(self.dir_bits()).create(dir)?;
        // Another thread may remove it at once, if it is for temporary files.
        let Some(found) = none_if_missing(fs::symlink_metadata(dir))? else { return Ok(()) };
        if self.missing_group(&found).is_none()
            && self.correction(&found, || has_acl(dir, ACCESS_ACL)).is_none()
        {
            return Ok(());
        }
        let Some(created) = none_if_missing(open_real_dir(dir))? else { return Ok(()) };
        self.apply(&created)
    }

    /// Gives a new file or directory its group, and the permissions that the umask has removed.
    /// Not every file system can change them, and it then has no more than were requested.
    pub fn apply(self, file: &SystemFile) -> io::Result<()> {
        let mut found = file.metadata()?;
        if let Some(group) = self.missing_group(&found)
            && fchown(file, None, Some(group)).is_ok()
        {
            found = file.metadata()?;
        }
        let has_acl = || fgetxattr(file, ACCESS_ACL, &mut [0_u8; 0]).is_ok();
        if let Some(permissions) = self.correction(&found, has_acl) {
            let _ = file.set_permissions(permissions);
        }
        Ok(())
    }

    /// Like [`Mode::apply`] for a socket, which cannot be opened.
    pub fn apply_by_name(self, path: &Path) -> io::Result<()> {
        let mut found = fs::symlink_metadata(path)?;
        if !found.file_type().is_socket() {
            return Err(io::ErrorKind::NotFound.into());
        }
        if let Some(group) = self.missing_group(&found)
            && lchown(path, None, Some(group)).is_ok()
        {
            found = fs::symlink_metadata(path)?;
        }
        if let Some(permissions) = self.correction(&found, || has_acl(path, ACCESS_ACL)) {
            let _ = fs::set_permissions(path, permissions);
        }
        Ok(())
    }

    /// Returns true if users who may not access the store can list or change a directory.
    pub fn is_exceeded_by(self, dir: &Path) -> bool {
        fs::metadata(dir).is_ok_and(|found| self.excess(found.mode()) != 0)
    }

    fn excess(self, bits: u32) -> u32 {
        bits & READ_WRITE & !self.dir_bits()
    }

    /// Keeps the users who may not access the store from changing an existing directory, and from
    /// opening it, which would let them take its lock. They can still pass through it.
    pub fn restrict(self, dir: &Path) -> io::Result<()> {
        let dir = open_dir(dir)?;
        let before = dir.metadata()?.mode();
        let excess = self.excess(before);
        if excess != 0 && before & STICKY == 0 {
            // The directory of another user stays as that user wants it.
            let _ = dir.set_permissions(Permissions::from_mode(before & !excess));
        }
        Ok(())
    }

    /// Returns the group of the store, if a new file should be given to it.
    fn missing_group(self, found: &Metadata) -> Option<u32> {
        let (Self::Initial { bits, group } | Self::Saved { bits, group }) = self else {
            return None;
        };
        let Group::Id(group) = group else { return None };
        // Filters of system calls commonly end a process that changes an owner.
        if found.gid() == group || bits == for_another_group(bits) || has_call_filter() {
            return None;
        }
        Some(group)
    }

    /// Returns the permissions that a new file or directory should have, unless it has them.
    fn correction(self, found: &Metadata, has_acl: impl Fn() -> bool) -> Option<Permissions> {
        let (mut bits, group) = match self {
            Self::Umask => return None,
            Self::Initial { bits, group } => (bits & (found.mode() | USER | SET_GROUP_ID), group),
            Self::Saved { bits, group } => (bits, group),
        };
        let is_same_group = match group {
            Group::Id(id) => found.gid() == id,
            Group::Acl => has_acl(),
        };
        if !is_same_group {
            bits = for_another_group(bits);
        }
        if !found.is_dir() {
            bits &= READ_WRITE;
        }
        if bits == found.mode() & 0o7777 {
            return None;
        }
        Some(Permissions::from_mode(bits))
    }
}

/// Returns true if any user can create files in a directory.
pub fn is_writable_by_all(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|found| found.mode() & OTHERS_WRITE != 0)
}

/// Reduces the permissions of the group to those of all users.
fn for_another_group(bits: u32) -> u32 {
    bits & (USER | (bits & OTHERS) << 3 | OTHERS)
}

fn has_acl(path: &Path, attribute: &str) -> bool {
    getxattr(path, attribute, &mut [0_u8; 0]).is_ok()
}
