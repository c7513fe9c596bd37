//! The directory entries of an in-memory disk: the current ones, those that would survive a crash,
//! and the changes between the two.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use super::super::EntryKind;
use super::DiskState;
use super::inode::Inode;

/// Directory entries by path.
pub type Tree = BTreeMap<PathBuf, Arc<Inode>>;

/// One change of a directory entry. A new entry has no `from`, a removal has no `to`, a rename has
/// both.
#[derive(Clone, Debug)]
pub struct Change {
    pub from: Option<PathBuf>,
    pub to: Option<PathBuf>,
    pub inode: Arc<Inode>,
}

impl Change {
    fn paths(&self) -> impl Iterator<Item = &Path> {
        self.from.iter().chain(&self.to).map(PathBuf::as_path)
    }

    /// Returns true if this change and a change of `path` cannot be reordered: one path is equal to
    /// the other or contains it.
    fn overlaps(&self, path: &Path) -> bool {
        self.paths().any(|own| own.starts_with(path) || path.starts_with(own))
    }

    /// Returns true if a change of `path` can become durable only after this one. The entries of a
    /// new directory are an exception: they may become durable before the directory's own name, and
    /// are unreachable until then.
    fn must_precede(&self, path: &Path) -> bool {
        let made = self.to.as_deref().filter(|_| self.from.is_none());
        let holds_it = made.is_some_and(|made| made != path && path.starts_with(made));
        self.overlaps(path) && !holds_it
    }

    /// Returns the directory that must be synced to make the change durable.
    pub fn directory(&self) -> Option<&Path> {
        self.to.as_deref().or(self.from.as_deref()).and_then(Path::parent)
    }

    /// Applies the change. Does nothing if an earlier change that it depends on is missing.
    fn apply(&self, tree: &mut Tree) {
        let holds_it = |path| tree.get(path).is_some_and(|n| n.number == self.inode.number);
        let exists = self.from.as_ref().is_none_or(holds_it);
        let is_free = self.to.as_ref().is_none_or(|path| !tree.contains_key(path));
        let is_empty = self.from.as_ref().is_none_or(|path| below(tree, path).next().is_none());
        if exists && is_free && is_empty {
            self.from.as_ref().and_then(|path| tree.remove(path));
            self.to.as_ref().and_then(|path| tree.insert(path.clone(), Arc::clone(&self.inode)));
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

impl DiskState {
    /// Returns the file or directory at `path`.
    pub fn get(&self, path: &Path) -> Option<&Arc<Inode>> {
        self.entries.get(path)
    }

    /// Returns the file at `path`.
    pub fn file(&self, path: &Path) -> io::Result<&Arc<Inode>> {
        let found = self.get(path).ok_or(io::ErrorKind::NotFound)?;
        match found.kind {
            EntryKind::File => Ok(found),
            _ => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    /// Returns the directory at `path`.
    pub fn directory(&self, path: &Path) -> io::Result<&Arc<Inode>> {
        let found = self.get(path).ok_or(io::ErrorKind::NotFound)?;
        match found.kind {
            EntryKind::Directory => Ok(found),
            _ => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    /// Checks that an entry can be created: its directory exists and the name is free.
    pub fn check_free(&self, path: &Path) -> io::Result<()> {
        let dir = path.parent().ok_or(io::ErrorKind::AlreadyExists)?;
        self.directory(dir)?;
        if self.get(path).is_some() { Err(io::ErrorKind::AlreadyExists.into()) } else { Ok(()) }
    }

    /// Creates an entry. A crash may undo it.
    pub fn link(&mut self, path: &Path, inode: Arc<Inode>) -> io::Result<()> {
        self.check_free(path)?;
        self.add(path, inode);
        Ok(())
    }

    /// Creates an entry. A crash may undo it. Requires: the name is free.
    pub fn add(&mut self, path: &Path, inode: Arc<Inode>) {
        inode.set_named(true);
        self.change(Change { from: None, to: Some(path.to_owned()), inode });
    }

    /// Changes an entry. A crash may undo it.
    pub fn change(&mut self, change: Change) {
        change.apply(&mut self.entries);
        self.pending.push(change);
    }

    /// Creates or replaces an entry durably.
    pub fn put(&mut self, path: &Path, inode: Arc<Inode>) {
        self.make_durable(|change| change.must_precede(path));
        if let Some(old) = self.entries.get(path) {
            old.set_named(false);
        }
        inode.set_named(true);
        self.durable.insert(path.to_owned(), Arc::clone(&inode));
        self.entries.insert(path.to_owned(), inode);
    }

    /// Removes `path` and everything below it durably.
    pub fn lose(&mut self, path: &Path) {
        self.make_durable(|change| change.overlaps(path));
        let lost = self.entries.iter().filter(|(own, _)| own.starts_with(path));
        lost.for_each(|(_, inode)| inode.set_named(false));
        self.entries.retain(|own, _| !own.starts_with(path));
        self.durable.retain(|own, _| !own.starts_with(path));
    }

    /// Makes the wanted changes durable, and the earlier changes on which they depend.
    pub fn make_durable(&mut self, wanted: impl Fn(&Change) -> bool) {
        let mut durable: Vec<Change> = Vec::new();
        let mut pending = Vec::new();
        for change in std::mem::take(&mut self.pending).into_iter().rev() {
            let is_needed = |later: &Change| later.paths().any(|path| change.must_precede(path));
            let list = if wanted(&change) || durable.iter().any(is_needed) {
                &mut durable
            } else {
                &mut pending
            };
            list.push(change);
        }
        durable.iter().rev().for_each(|change| change.apply(&mut self.durable));
        self.pending = pending.into_iter().rev().collect();
    }

    /// Returns the entries after a crash. Each change that was not durable survives only if
    /// `choose` returns true.
    pub fn crash(&self, choose: &mut dyn FnMut() -> bool) -> Self {
        let mut durable = self.durable.clone();
        for change in &self.pending {
            if choose() {
                change.apply(&mut durable);
            }
        }
        let durable = reachable(durable);
        Self { entries: durable.clone(), durable, pending: Vec::new(), ..self.clone() }
    }

    /// Returns the same disk with each file and directory replaced by the result of `other`, in the
    /// order of the inodes.
    pub fn with_inodes(&self, mut other: impl FnMut(&Inode) -> Inode) -> Self {
        let pending = self.pending.iter().map(|change| &change.inode);
        let all = self.entries.values().chain(self.durable.values()).chain(pending);
        let all: BTreeMap<u64, &Arc<Inode>> = all.map(|inode| (inode.number, inode)).collect();
        let swapped = |(number, inode): (u64, &Arc<Inode>)| (number, Arc::new(other(inode)));
        let inodes: BTreeMap<u64, Arc<Inode>> = all.into_iter().map(swapped).collect();
        let swap = |inode: &mut Arc<Inode>| *inode = Arc::clone(&inodes[&inode.number]);
        let mut disk = self.clone();
        disk.entries.values_mut().for_each(swap);
        disk.durable.values_mut().for_each(swap);
        disk.pending.iter_mut().map(|change| &mut change.inode).for_each(swap);
        disk.entries.values().for_each(|inode| inode.set_named(true));
        disk.inodes = inodes.values().map(Arc::downgrade).collect();
        disk
    }
}

/// Removes all entries whose directory does not exist. Relies on the order of the tree: a directory
/// comes before its entries.
fn reachable(tree: Tree) -> Tree {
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
