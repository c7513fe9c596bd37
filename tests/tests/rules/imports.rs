//! Checks the direction of imports (see "Invariants" in ARCHITECTURE.md). The compiler keeps the
//! engine below the features. Test code may import anything.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{self, Source};

/// The crates whose files must not import each other in a loop.
const CRATES: [&str; 11] = [
    "bindings-node/src",
    "bindings-python/src",
    "cli/args/src",
    "cli/src",
    "core/engine/src",
    "core/src",
    "ffi/src",
    "integrations/etcd/src",
    "integrations/rocketmq/src",
    "tools/benches/peers/src",
    "tools/benches/src",
];

/// The folders of `core/src` that stand side by side.
const FEATURES: [&str; 5] = ["cursor", "delay", "filter", "queue", "replication"];

/// What a feature may use of another one.
const EXCEPTIONS: [(&str, &str); 1] = [("cursor", "filter")];

/// The modules that each module imports, by their paths within the crate.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns the imports within a crate. A name counts for the file that defines it, and a file that
/// only passes a name on does not import it.
fn imports(sources: &[Source]) -> Imports {
    let sources: Vec<&Source> = sources.iter().filter(|source| !source.is_test()).collect();
    let modules: BTreeSet<String> = sources.iter().map(|source| source.module()).collect();
    let aliases = aliases(&sources, &modules);
    let mut imports = Imports::new();
    for source in sources {
        let module = source.module();
        let exports = source.export_lines();
        let used = imports.entry(module.clone()).or_default();
        for (line, path) in source.production_paths() {
            if !exports.iter().any(|lines| lines.contains(&line))
                && let Some(path) = absolute(&module, &path, &modules)
            {
                used.extend(defining_module(path, &modules, &aliases));
            }
        }
        used.remove(&module);
    }
    imports
}

/// Returns the path from the crate root, if `path` leads to a module of the crate.
fn absolute(module: &str, path: &str, modules: &BTreeSet<String>) -> Option<String> {
    if let Some(inner) = path.strip_prefix("crate::") {
        return Some(inner.to_owned());
    }
    let mut parts: Vec<&str> = module.split("::").filter(|part| !part.is_empty()).collect();
    let mut rest = path.strip_prefix("self::").unwrap_or(path);
    let is_relative = rest.starts_with("super::");
    while let Some(inner) = rest.strip_prefix("super::") {
        parts.pop();
        rest = inner;
    }
    // A single name is a variable, or declares a module.
    let first = rest.split_once("::").map(|(first, _)| [&parts[..], &[first]].concat().join("::"));
    let is_child = first.is_some_and(|child| modules.contains(&child));
    parts.push(rest);
    (is_relative || is_child).then(|| parts.join("::"))
}

/// Returns the names that modules import or export, with the paths that they stand for.
fn aliases(sources: &[&Source], modules: &BTreeSet<String>) -> BTreeMap<String, String> {
    let mut aliases = BTreeMap::new();
    for source in sources {
        let module = source.module();
        let mut names = Vec::new();
        for item in &source.file.items {
            if let syn::Item::Use(item) = item {
                flatten_use(&item.tree, "", &mut names);
            }
        }
        for (name, path) in names {
            let name = format!("{module}::{name}").trim_start_matches("::").to_owned();
            // An empty path stands for another crate.
            aliases.insert(name, absolute(&module, &path, modules).unwrap_or_default());
        }
    }
    aliases
}

fn flatten_use(tree: &syn::UseTree, before: &str, names: &mut Vec<(String, String)>) {
    let joined = |name: &syn::Ident| {
        if before.is_empty() { name.to_string() } else { format!("{before}::{name}") }
    };
    match tree {
        syn::UseTree::Path(path) => flatten_use(&path.tree, &joined(&path.ident), names),
        syn::UseTree::Name(name) => names.push((name.ident.to_string(), joined(&name.ident))),
        syn::UseTree::Rename(name) => names.push((name.rename.to_string(), joined(&name.ident))),
        syn::UseTree::Group(group) => {
            group.items.iter().for_each(|tree| flatten_use(tree, before, names));
        }
        syn::UseTree::Glob(_) => {}
    }
}

/// Returns the module that defines what `path` refers to, unless that is in another crate.
fn defining_module(
    mut path: String,
    modules: &BTreeSet<String>,
    aliases: &BTreeMap<String, String>,
) -> Option<String> {
    let is_alias = |name: &&str| aliases.contains_key(*name) && !modules.contains(*name);
    loop {
        let Some(name) = prefixes(&path).find(is_alias) else { break };
        if aliases[name].is_empty() {
            return None;
        }
        path = format!("{}{}", aliases[name], &path[name.len()..]);
    }
    let module = prefixes(&path).filter(|name| modules.contains(*name)).last();
    Some(module.unwrap_or_default().to_owned())
}

/// Returns `a`, `a::b` and `a::b::c` for `a::b::c`.
fn prefixes(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices("::").map(|(at, _)| &path[..at]).chain([path])
}

/// Returns the first part of a module's path.
fn folder(module: &str) -> &str {
    module.split("::").next().unwrap_or(module)
}

/// Returns the imports between the top-level modules.
fn between_folders(imports: &Imports) -> Imports {
    let mut folders = Imports::new();
    for (module, used) in imports {
        let others = used.iter().map(|used| folder(used)).filter(|used| *used != folder(module));
        folders.entry(folder(module).to_owned()).or_default().extend(others.map(str::to_owned));
    }
    folders
}

/// Returns the modules that import each other in a loop, directly or through others.
fn in_loops(mut imports: Imports) -> Vec<String> {
    // Modules in a loop import one another, so they remain if all others are removed in turn.
    loop {
        let known = imports.clone();
        imports.retain(|module, used| {
            used.iter().any(|used| known.contains_key(used))
                && known.values().any(|used| used.contains(module))
        });
        if imports.len() == known.len() {
            return imports.into_keys().collect();
        }
    }
}

/// Returns the imports by which one feature depends on another.
fn between_features(imports: &Imports) -> Vec<String> {
    let mut faults = Vec::new();
    for (module, used) in imports.iter().filter(|(module, _)| FEATURES.contains(&folder(module))) {
        let feature = folder(module);
        for used in used {
            let is_other = folder(used) != feature && FEATURES.contains(&folder(used));
            let is_allowed = prefixes(used).any(|name| EXCEPTIONS.contains(&(feature, name)));
            if is_other && !is_allowed {
                faults.push(format!("{module} must not use {used}"));
            }
        }
    }
    faults
}

fn imports_of(files: &[(&str, &str)]) -> Imports {
    let source = |(name, text): &(&str, &str)| Source::new(&format!("core/src/{name}.rs"), text);
    imports(&files.iter().map(source).collect::<Vec<_>>())
}

#[test]
fn loops_of_files_are_detected() {
    let parent = ("store/mod", "mod one;\nmod two;\npub use one::A;\npub fn f() {}");
    let one = ("store/one", "use super::two::B;\nuse super::f;");
    let found = |two| in_loops(imports_of(&[parent, one, ("store/two", two)]));
    assert_eq!(found("use crate::store::A;"), ["store::one", "store::two"]);
    assert_eq!(found("fn g() { super::one::h() }"), ["store::one", "store::two"]);
    assert_eq!(found("// use crate::store::A;"), [""; 0]);
    assert_eq!(found("#[cfg(test)]\nmod tests { use crate::store::A; }"), [""; 0]);
}

#[test]
fn loops_of_folders_are_detected() {
    let files =
        [("log/a", "use crate::disk::D;"), ("log/b", ""), ("disk", "use crate::log::b::B;")];
    assert_eq!(in_loops(imports_of(&files)), [""; 0]);
    assert_eq!(in_loops(between_folders(&imports_of(&files))), ["disk", "log"]);
}

#[test]
fn imports_between_features_are_detected() {
    let found = |text| {
        let files = [("replication/node", text), ("delay/state", "")];
        between_features(&imports_of(&files))
    };
    assert_eq!(
        found("use crate::delay::state::S;"),
        ["replication::node must not use delay::state"]
    );
    assert_eq!(found("use std::fmt;"), [""; 0]);
}

#[test]
fn imports_have_one_direction() {
    let mut faults = Vec::new();
    for path in CRATES {
        let imports = imports(&source::parse(&[path]));
        let mut looped = in_loops(imports.clone());
        if path.starts_with("core/") {
            looped.extend(in_loops(between_folders(&imports)));
        }
        if !looped.is_empty() {
            faults.push(format!("{path}: these import each other in a loop: {looped:?}"));
        }
        if path == "core/src" {
            faults.extend(between_features(&imports));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
