//! The project's own source code for the tests that check it: files, functions, paths, and text
//! with comments or literals blanked out.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, Span, TokenStream, TokenTree};
use spanlog_tests::workspace;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// Folders with Rust source code.
const FOLDERS: &[&str] = &[
    "bindings-node/src",
    "bindings-python/src",
    "cli/args/src",
    "cli/src",
    "core/engine/src",
    "core/src",
    "examples/rust",
    "examples/tests",
    "ffi/src",
    "integrations/etcd/src",
    "tests/src",
    "tests/tests",
    "tools/xtask",
];

/// Returns the text of a file of the repository. Panics if it cannot be read.
pub fn read(name: &str) -> String {
    fs::read_to_string(workspace().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns every Rust file of the workspace, sorted by path. Panics if a file cannot be parsed.
pub fn all() -> Vec<Source> {
    parse(FOLDERS)
}

/// Returns the files of the core, sorted by path. Panics if a file cannot be parsed.
pub fn core() -> Vec<Source> {
    parse(&["core/engine/src", "core/src"])
}

/// Returns the Rust files in the folders, sorted by path. Panics if a file cannot be parsed.
pub fn parse(folders: &[&str]) -> Vec<Source> {
    texts(folders).iter().map(|(path, text)| Source::new(path, text)).collect()
}

/// Returns the path and the text of every Rust file in the folders, sorted by path.
pub fn texts(folders: &[&str]) -> Vec<(String, String)> {
    let root = workspace();
    let mut paths = Vec::new();
    for folder in folders {
        collect(&root.join(folder), &mut paths);
    }
    paths.sort();
    let name_and_text = |path: &PathBuf| {
        let text = fs::read_to_string(path).expect("source is UTF-8");
        let name = path.strip_prefix(root).expect("the file is below the root");
        (name.to_string_lossy().into_owned(), text)
    };
    paths.iter().map(name_and_text).collect()
}

/// Adds the Rust files below `folder`. Panics if it does not exist, which would disable the rules.
fn collect(folder: &Path, paths: &mut Vec<PathBuf>) {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{folder:?}: {error}"));
    for entry in entries {
        let path = entry.expect("cannot read the directory entry").path();
        if path.is_dir() {
            collect(&path, paths);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
}

/// A parsed source file.
pub struct Source {
    /// Path relative to the root of the workspace, with slashes.
    pub path: String,
    /// The whole text.
    pub text: String,
    /// The syntax tree.
    pub file: syn::File,
    tokens: TokenStream,
}

impl Source {
    /// Parses `text` as the file `path`. Panics if it is not valid Rust.
    pub fn new(path: &str, text: &str) -> Self {
        let parse = |error: &dyn std::fmt::Display| -> ! { panic!("{path}: {error}") };
        let file = syn::parse_file(text).unwrap_or_else(|error| parse(&error));
        let tokens = text.parse().unwrap_or_else(|error: proc_macro2::LexError| parse(&error));
        Self { path: path.to_owned(), text: text.to_owned(), file, tokens }
    }

    /// Returns true if the whole file is only compiled for tests.
    pub fn is_test(&self) -> bool {
        let stem = self.stem();
        self.path.starts_with("tests/tests/")
            || self.path.contains("/tests/")
            || stem == "tests"
            || stem.ends_with("_tests")
    }

    /// Returns the file name without its extension.
    pub fn stem(&self) -> &str {
        let name = self.path.rsplit('/').next().unwrap_or(&self.path);
        name.trim_end_matches(".rs")
    }

    /// Returns the file's module within its crate, such as `segment::chain`. Empty for the root.
    pub fn module(&self) -> String {
        let path = self.path.split_once("src/").map_or(&*self.path, |(_, path)| path);
        let path = path.trim_end_matches(".rs").trim_end_matches("/mod");
        if matches!(path, "lib" | "main") { String::new() } else { path.replace('/', "::") }
    }

    /// Returns the line ranges, from 1, of items that are only compiled for tests.
    pub fn test_lines(&self) -> Vec<Range<usize>> {
        let mut collector = Collector::default();
        collector.visit_file(&self.file);
        collector.test_lines
    }

    /// Returns true if a line, counted from 1, belongs to test code.
    pub fn is_test_line(&self, line: usize) -> bool {
        self.is_test() || self.test_lines().iter().any(|lines| lines.contains(&line))
    }

    /// Returns the text with string and character literals blanked out. Comments are kept.
    pub fn without_strings(&self) -> String {
        let mut bytes = self.text.clone().into_bytes();
        for range in
            flatten(&self.tokens, &self.text).into_iter().filter(|range| self.is_quoted(range))
        {
            blank(&mut bytes, range);
        }
        String::from_utf8(bytes).expect("only whole literals were blanked")
    }

    /// Returns the text with literals and comments blanked out.
    pub fn code(&self) -> String {
        let mut kept = vec![b' '; self.text.len()];
        for (at, _) in self.text.match_indices('\n') {
            kept[at] = b'\n';
        }
        for range in flatten(&self.tokens, &self.text) {
            if !self.is_quoted(&range) && !self.is_doc(&range) {
                kept[range.clone()].copy_from_slice(&self.text.as_bytes()[range]);
            }
        }
        String::from_utf8(kept).expect("only whole tokens were kept")
    }

    /// Returns every path in the code with its line, such as `crate::disk::Map`. Nested imports are
    /// expanded.
    pub fn paths(&self) -> Vec<(usize, String)> {
        let mut found = Vec::new();
        self.read_paths(self.tokens.clone(), &mut found);
        found
    }

    /// Like [`Source::paths`], without test code.
    pub fn production_paths(&self) -> Vec<(usize, String)> {
        let tests = self.test_lines();
        let mut paths = self.paths();
        paths.retain(|(line, _)| !tests.iter().any(|lines| lines.contains(line)));
        paths
    }

    /// Returns the line ranges, from 1, of the imports that are visible to other modules.
    pub fn export_lines(&self) -> Vec<Range<usize>> {
        let mut ranges = Vec::new();
        for item in &self.file.items {
            if let syn::Item::Use(item) = item
                && !matches!(item.vis, syn::Visibility::Inherited)
            {
                ranges.push(item.span().start().line..item.span().end().line + 1);
            }
        }
        ranges
    }

    fn read_paths(&self, tokens: TokenStream, found: &mut Vec<(usize, String)>) {
        let trees: Vec<TokenTree> = tokens.into_iter().collect();
        let mut at = 0;
        while at < trees.len() {
            let line = trees[at].span().start().line;
            match &trees[at] {
                TokenTree::Group(group) if !self.is_doc(&group.span().byte_range()) => {
                    self.read_paths(group.stream(), found);
                    at += 1;
                }
                TokenTree::Ident(_) => {
                    let mut paths = Vec::new();
                    at = read_path(&trees, at, "", &mut paths);
                    found.extend(paths.into_iter().map(|path| (line, path)));
                }
                _ => at += 1,
            }
        }
    }

    fn is_doc(&self, range: &Range<usize>) -> bool {
        self.text[range.clone()].starts_with("//") || self.text[range.clone()].starts_with("/*")
    }

    /// Returns true if a token is a string, byte string or character literal.
    fn is_quoted(&self, range: &Range<usize>) -> bool {
        let text = &self.text[range.clone()];
        let is_label = text.starts_with('\'') && !text.ends_with('\'') || text == "'";
        !is_label && text.trim_start_matches(['b', 'r', 'c', '#']).starts_with(['"', '\''])
    }
}

/// Overwrites everything but line feeds with spaces.
fn blank(bytes: &mut [u8], range: Range<usize>) {
    bytes[range].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
}

/// Returns the range of every token in order, including delimiters. A doc comment is one token: the
/// parser turns it into an attribute whose tokens all have the comment's range.
fn flatten(tokens: &TokenStream, text: &str) -> Vec<Range<usize>> {
    let mut all = Vec::new();
    for tree in tokens.clone() {
        let range = tree.span().byte_range();
        match &tree {
            TokenTree::Group(group) if !text[range.clone()].starts_with('/') => {
                all.push(group.span_open().byte_range());
                all.extend(flatten(&group.stream(), text));
                all.push(group.span_close().byte_range());
            }
            _ => all.push(range),
        }
    }
    all
}

/// Reads the path that starts with the identifier at `at`, prefixed with `before`. Returns the
/// index after it.
fn read_path(trees: &[TokenTree], at: usize, before: &str, paths: &mut Vec<String>) -> usize {
    let TokenTree::Ident(word) = &trees[at] else { return at + 1 };
    let path = if before.is_empty() { word.to_string() } else { format!("{before}::{word}") };
    let is_colon =
        |at: usize| matches!(trees.get(at), Some(TokenTree::Punct(p)) if p.as_char() == ':');
    if !(is_colon(at + 1) && is_colon(at + 2)) {
        paths.push(path);
        return at + 1;
    }
    match trees.get(at + 3) {
        Some(TokenTree::Ident(_)) => read_path(trees, at + 3, &path, paths),
        Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
            read_tree(group.stream(), &path, paths);
            at + 4
        }
        _ => {
            paths.push(path);
            at + 3
        }
    }
}

/// Reads the content of `before::{...}`.
fn read_tree(tokens: TokenStream, before: &str, paths: &mut Vec<String>) {
    let trees: Vec<TokenTree> = tokens.into_iter().collect();
    let mut at = 0;
    while at < trees.len() {
        let is_renaming = matches!(&trees[at], TokenTree::Ident(word) if word == "as");
        at = if is_renaming { at + 2 } else { read_path(&trees, at, before, paths) };
    }
}

/// A visitor that collects test code.
#[derive(Default)]
struct Collector {
    test_depth: usize,
    test_lines: Vec<Range<usize>>,
}

impl Collector {
    /// Calls `walk` for the content of an item, which may be test code.
    fn visit_item(
        &mut self,
        attributes: &[syn::Attribute],
        span: Span,
        walk: impl FnOnce(&mut Self),
    ) {
        let is_test = attributes.iter().any(is_for_tests);
        if is_test && self.test_depth == 0 {
            self.test_lines.push(span.start().line..span.end().line + 1);
        }
        self.test_depth += usize::from(is_test);
        walk(self);
        self.test_depth -= usize::from(is_test);
    }
}

impl<'a> Visit<'a> for Collector {
    fn visit_item_mod(&mut self, item: &'a syn::ItemMod) {
        self.visit_item(&item.attrs, item.span(), |collector| {
            visit::visit_item_mod(collector, item)
        });
    }

    fn visit_item_impl(&mut self, item: &'a syn::ItemImpl) {
        self.visit_item(&item.attrs, item.span(), |collector| {
            visit::visit_item_impl(collector, item)
        });
    }

    fn visit_item_use(&mut self, item: &'a syn::ItemUse) {
        self.visit_item(&item.attrs, item.span(), |_| {});
    }

    fn visit_item_struct(&mut self, item: &'a syn::ItemStruct) {
        self.visit_item(&item.attrs, item.span(), |_| {});
    }

    fn visit_item_fn(&mut self, item: &'a syn::ItemFn) {
        self.visit_item(&item.attrs, item.span(), |collector| {
            visit::visit_item_fn(collector, item);
        });
    }

    fn visit_impl_item_fn(&mut self, item: &'a syn::ImplItemFn) {
        self.visit_item(&item.attrs, item.span(), |collector| {
            visit::visit_impl_item_fn(collector, item);
        });
    }
}

/// Returns true if an attribute marks test code: `test`, `cfg(test)` or `cfg(loom)`.
fn is_for_tests(attribute: &syn::Attribute) -> bool {
    if attribute.path().is_ident("test") {
        return true;
    }
    let syn::Meta::List(list) = &attribute.meta else { return false };
    attribute.path().is_ident("cfg") && mentions_tests(list.tokens.clone())
}

/// Returns true if a condition contains `test` or `loom` outside of `not`.
fn mentions_tests(tokens: TokenStream) -> bool {
    let mut is_negated = false;
    for tree in tokens {
        match tree {
            TokenTree::Ident(word) if word == "test" || word == "loom" => return true,
            TokenTree::Ident(word) => is_negated = word == "not",
            TokenTree::Group(group) if !is_negated && mentions_tests(group.stream()) => {
                return true;
            }
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r##"
//! todo in a doc comment
use crate::{base::{offsets::Position, crc}, error::Result as R};
/// Docs with crate::nothing.
fn first(a: u32) -> Result<u32> { // comment
    assert!(a > 1, "text with // crate::quoted");
    crate::disk::open(r#"raw "quoted""#).expect("why")
}
#[cfg(not(loom))]
fn second() {}
#[cfg(all(test, loom))]
mod checks {
    fn third() {
        let c = 'x';
    }
}
"##;

    #[test]
    fn comments_and_strings_are_separated_from_code() {
        let source = Source::new("core/src/a.rs", TEXT);
        let code = source.code();
        assert_eq!(code.lines().count(), TEXT.lines().count());
        for word in ["todo", "quoted", "comment", "Docs", "why"] {
            assert!(!code.contains(word), "{word} in {code}");
        }
        assert!(code.contains("crate::disk::open("));
        let text = source.without_strings();
        assert!(text.contains("todo") && text.contains("comment") && !text.contains("quoted"));
    }

    #[test]
    fn nested_imports_are_expanded() {
        let source = Source::new("core/src/a.rs", TEXT);
        let ours: Vec<_> =
            source.paths().into_iter().filter(|(_, path)| path.starts_with("crate")).collect();
        let expected = [
            (3, "crate::base::offsets::Position"),
            (3, "crate::base::crc"),
            (3, "crate::error::Result"),
            (7, "crate::disk::open"),
        ];
        assert_eq!(ours, expected.map(|(line, path)| (line, path.to_owned())));
    }

    #[test]
    fn test_code_is_detected_by_attribute_and_file_name() {
        let source = Source::new("core/src/a.rs", TEXT);
        assert_eq!(source.test_lines(), vec![11..17]);
        assert!(source.is_test_line(14) && !source.is_test_line(10));
        assert!(Source::new("core/src/log/tests.rs", "").is_test());
        assert!(Source::new("core/src/log/append_tests.rs", "").is_test());
        assert!(!Source::new("tests/src/oracle.rs", "").is_test());
    }
}
