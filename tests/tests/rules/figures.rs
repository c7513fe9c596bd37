//! Figures that must not grow unnoticed. Each of these things is a state, a format or a promise
//! that every later change has to consider.
//!
//! To raise a figure, add a row with the reason. To lower one, lower its first row.

use std::collections::BTreeMap;

use spanlog::{Options, QueueOptions};
use syn::visit::{self, Visit};

use crate::source::{self, Source};

/// The parts of a figure, each with its reason.
type Record = &'static [(usize, &'static str)];

const BASELINE: &str = "when the figure was first recorded";

const LOCKS_OF_THE_ENGINE: Record = &[
    (61, BASELINE),
    (1, "the first change of a backup is saved before any thread makes it"),
    (1, "each disk counts its errors and flushes"),
    (1, "appends and flushes share the ceilings"),
    (1, "appends write manifests too, and cannot wait for a change of the directories"),
    (1, "no flush may protect a page during a store that must not fault"),
    (1, "durable appends ask which records a failover has left behind"),
    (1, "callers without background threads run the step of the scrub, as does closing"),
    (1, "flushes, the mover and the healer all change the mirrors"),
    (1, "the readers of a missing segment share the blocks that a parity has yielded"),
];
const KINDS_OF_FILES: Record = &[
    (24, BASELINE),
    (1, "read-only stores learn of expired messages without the journal"),
    (2, "a backup knows its source, and a store the time of its last backup"),
    (1, "a node remembers its group, which etcd may forget"),
    (2, "after a crash, the log continues without the disk of its end"),
    (1, "damage that was found is still reported after a restart"),
    (1, "a mirror on a missing disk may be outdated when it returns"),
];
const OPTIONS: Record = &[
    (74, BASELINE),
    (2, "reading without a copy is a choice, because it risks SIGBUS"),
    (1, "the time for a scrub depends on the disks"),
    (1, "compression trades processor time for space"),
    (1, "redundancy trades space for safety"),
];
const C_FUNCTIONS: Record = &[
    (129, BASELINE),
    (3, "topics have limits, a report, and errors of their own"),
    (2, "a scrub can be started and watched"),
    (1, "every language can make a backup"),
    (3, "a read does not search for tags, keys and ids, which few callers want"),
    (1, "no ordered cursor may run between the removal of a disk and its restore"),
];

/// A type with more methods does several jobs.
const MAX_METHODS: usize = 70;

fn check(record: Record, found: usize) {
    assert!(record.iter().all(|(_, reason)| !reason.is_empty()), "each row needs a reason");
    let recorded: usize = record.iter().map(|(count, _)| count).sum();
    assert_eq!(found, recorded, "record the new figure; if it is higher, with the reason");
}

/// What the items of a crate contain, apart from its tests.
#[derive(Debug, Default)]
struct Census {
    /// The fields that are locks, as `Type::field`, or `Type` if they have no name.
    locks: Vec<String>,
    /// The number of inherent methods of each type.
    methods: BTreeMap<String, usize>,
    /// The number of fields of each structure, and of variants of each enumeration.
    members: BTreeMap<String, usize>,
}

impl Census {
    fn of(sources: &[Source]) -> Self {
        let mut census = Self::default();
        for source in sources {
            // That file only wraps the locks of the standard library.
            if !source.is_test() && !source.path.ends_with("base/sync.rs") {
                census.visit_file(&source.file);
            }
        }
        census
    }

    fn of_engine() -> Self {
        Self::of(&source::parse(&["core/engine/src"]))
    }
}

impl Visit<'_> for Census {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !module.ident.to_string().ends_with("tests") {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        self.members.insert(item.ident.to_string(), item.fields.len());
        for field in &item.fields {
            let mut finder = LockFinder::default();
            finder.visit_type(&field.ty);
            if !finder.has_lock {
                continue;
            }
            match &field.ident {
                Some(name) => self.locks.push(format!("{}::{name}", item.ident)),
                None => self.locks.push(item.ident.to_string()),
            }
        }
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        let syn::Type::Path(target) = &*block.self_ty else { return };
        if block.trait_.is_none() {
            let name = target.path.segments.last().unwrap().ident.to_string();
            let methods = block.items.iter().filter(|item| matches!(item, syn::ImplItem::Fn(_)));
            *self.methods.entry(name).or_default() += methods.count();
        }
    }

    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        self.members.insert(item.ident.to_string(), item.variants.len());
    }
}

#[derive(Debug, Default)]
struct LockFinder {
    has_lock: bool,
}

impl Visit<'_> for LockFinder {
    fn visit_path_segment(&mut self, segment: &syn::PathSegment) {
        self.has_lock |= segment.ident == "Mutex" || segment.ident == "RwLock";
        visit::visit_path_segment(self, segment);
    }
}

#[test]
fn the_census_counts_locks_and_methods_outside_of_tests() {
    let text = "
        struct A { a: Arc<Mutex<u8>>, b: RwLock<u8>, c: MutexGuard<'static, u8> }
        impl A { fn f() {} fn g() {} }
        impl A { fn h() {} }
        impl Drop for A { fn drop(&mut self) {} }
        mod tests { struct B { a: Mutex<u8> } }";
    let census = Census::of(&[Source::new("core/engine/src/a.rs", text)]);
    assert_eq!(census.locks, ["A::a", "A::b"]);
    assert_eq!(census.methods["A"], 3);
}

#[test]
fn the_locks_of_the_engine_are_recorded() {
    check(LOCKS_OF_THE_ENGINE, Census::of_engine().locks.len());
}

#[test]
fn the_lock_order_is_complete() {
    let mut sources = source::parse(&["core/engine/src"]);
    // Their locks are leaves.
    sources.retain(|source| !source.path.contains("/base/") && !source.path.contains("/disk/"));
    let order = source::read("core/engine/src/engine.rs");
    let mut unlisted = Census::of(&sources).locks;
    unlisted.retain(|lock| !order.contains(&format!("`{lock}`")));
    assert!(unlisted.is_empty(), "add these to the lock order in engine.rs: {unlisted:?}");
}

#[test]
fn the_kinds_of_files_are_recorded() {
    check(KINDS_OF_FILES, Census::of_engine().members["FileKind"]);
}

#[test]
fn the_options_are_recorded() {
    let cursor_options = Census::of(&source::parse(&["core/src/cursor"])).members["CursorOptions"];
    check(OPTIONS, Options::LIST.len() + QueueOptions::LIST.len() + cursor_options);
}

#[test]
fn the_c_functions_are_recorded() {
    check(C_FUNCTIONS, source::read("tools/packaging/exported-symbols.txt").lines().count());
}

#[test]
fn no_type_of_the_engine_has_too_many_methods() {
    let mut methods = Census::of_engine().methods;
    methods.retain(|_, count| *count > MAX_METHODS);
    assert!(methods.is_empty(), "split these types: {methods:?}");
}
