//! The directory entries of an in-memory disk, and their changes.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use super::inode::Inode;

/// Directory entries by path.
pub type Tree = BTreeMap<PathBuf, Arc<Inode>>;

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
            let Some(found) = tree.get(from) else { return };
            let is_empty = below(tree, from).next().is_none();
            if found.number != self.inode.number || !is_empty {
                return;
            }
            tree.remove(from);
        } else if let Some(to) = &self.to
            && tree.contains_key(to)
        {
            // Only a rename replaces an entry.
            return;
        }
        if let Some(to) = &self.to {
            tree.insert(to.clone(), Arc::clone(&self.inode));
        }
    }
}

/// Returns everything below a directory.
pub fn below<'a>(
    tree: &'a Tree,
    dir: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a Arc<Inode>)> {
    let from = tree.range::<Path, _>((Bound::Included(dir), Bound::Unbounded));
    from.take_while(move |(path, _)| path.starts_with(dir)).filter(move |(path, _)| *path != dir)
}

/// Removes all entries whose directory does not exist. Relies on the order of the tree: a directory
/// comes before its entries.
pub fn reachable(tree: Tree) -> Tree {
    let mut reached = Tree::new();
    for (path, inode) in tree {
        if path.parent().is_none_or(|dir| reached.contains_key(dir)) {
            reached.insert(path, inode);
        }
    }
    reached
}

/// Returns the absolute path without `.`, `..` and repeated separators. Relative paths start at the
/// root.
pub fn canonical(path: &Path) -> PathBuf {
    let mut canonical = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::ParentDir => drop(canonical.pop()),
            Component::Normal(name) => canonical.push(name),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    canonical
}
