//! The directory entries of an in-memory disk, and their changes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use super::inode::Inode;

/// Directory entries by canonical path. Strings are compared much faster than paths.
pub type Tree = BTreeMap<OsString, Arc<Inode>>;

/// One change of a directory entry. A new entry has no `from`, a removal has no `to`, a rename has
/// both and replaces its target.
#[derive(Clone, Debug)]
pub struct Change {
    pub from: Option<PathBuf>,
    pub to: Option<PathBuf>,
    pub inode: Arc<Inode>,
}

impl Change {
    /// Returns the paths that it changes.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.from.iter().chain(&self.to).map(PathBuf::as_path)
    }

    /// Returns true if this change and a change of `path` cannot be reordered: one path is equal to
    /// the other or contains it.
    pub fn overlaps(&self, path: &Path) -> bool {
        self.paths().any(|changed| changed.starts_with(path) || path.starts_with(changed))
    }

    /// Returns true if a change of `path` can become durable only after this one. The entries of a
    /// new directory are an exception: they may become durable before the directory's own name, and
    /// are unreachable until then.
    pub fn must_precede(&self, path: &Path) -> bool {
        if let Some(made) = &self.to
            && self.from.is_none()
            && made != path
            && path.starts_with(made)
        {
            return false;
        }
        self.overlaps(path)
    }

    /// Returns the directory that must be synced to make the change durable.
    pub fn directory(&self) -> Option<&Path> {
        self.to.as_deref().or(self.from.as_deref())?.parent()
    }

    /// Applies the change. Does nothing if an earlier change that it depends on is missing.
    pub fn apply(&self, tree: &mut Tree) {
        if let Some(from) = &self.from {
            let Some(found) = tree.get(from.as_os_str()) else { return };
            let is_empty = below(tree, from).next().is_none();
            if found.number != self.inode.number || !is_empty {
                return;
            }
            tree.remove(from.as_os_str());
        } else if let Some(to) = &self.to
            && tree.contains_key(to.as_os_str())
        {
            // Only a rename replaces an entry.
            return;
        }
        if let Some(to) = &self.to {
            tree.insert(to.into(), Arc::clone(&self.inode));
        }
    }
}

/// Returns everything below a directory, with the bytes of its path from there.
pub fn below<'a>(tree: &'a Tree, dir: &Path) -> impl Iterator<Item = (&'a [u8], &'a Arc<Inode>)> {
    let prefix = dir.join("").into_os_string();
    let later = tree.range::<OsString, _>((Bound::Excluded(&prefix), Bound::Unbounded));
    later.map_while(move |(path, inode)| {
        Some((path.as_encoded_bytes().strip_prefix(prefix.as_encoded_bytes())?, inode))
    })
}

/// Removes all entries whose directory does not exist. Relies on the order of the tree: a directory
/// comes before its entries.
pub fn reachable(tree: Tree) -> Tree {
    let mut reached = Tree::new();
    for (path, inode) in tree {
        if Path::new(&path).parent().is_none_or(|dir| reached.contains_key(dir.as_os_str())) {
            reached.insert(path, inode);
        }
    }
    reached
}

/// Returns the absolute path without `.`, `..` and repeated separators. Relative paths start at the
/// root.
pub fn canonical(path: &Path) -> PathBuf {
    let mut canonical = PathBuf::with_capacity(path.as_os_str().len() + 1);
    canonical.push("/");
    for component in path.components() {
        match component {
            Component::ParentDir => drop(canonical.pop()),
            Component::Normal(name) => canonical.push(name),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    canonical
}
