//! Parses the table of operations. `core/src/operations/table.rs` describes its syntax.

use anyhow::{Context, Result, bail, ensure};
use proc_macro2::{Group, TokenStream, TokenTree};
use syn::parse::{ParseStream, Parser};
use syn::{Attribute, Ident, Token};

use super::documentation::{self, Documentation};
use super::types::{self, ArgumentType, Literal, Response};
use crate::generated::doc_lines;
use crate::reports::Definitions;

const FILE: &str = "core/src/operations.rs";

/// A language other than Rust. C includes C++.
#[derive(Clone, Copy, PartialEq)]
pub enum Language {
    C,
    Python,
    Node,
}

const LANGUAGES: [(&str, Language); 3] =
    [("c", Language::C), ("python", Language::Python), ("node", Language::Node)];

/// The content of `#[bindings(...)]`.
#[derive(Clone, Default)]
pub struct Markers {
    pub blocking: bool,
    pub brief: bool,
    pub must_use: bool,
    pub in_c_report: bool,
    pub rust_only: bool,
    by_hand: Vec<Language>,
    result: Option<String>,
}

/// A row as it is written.
pub struct Row {
    pub name: String,
    pub section: String,
    pub markers: Markers,
    pub doc_lines: Vec<String>,
    arguments: TokenStream,
    response: String,
}

/// A row from which at least one language is generated.
pub struct Operation {
    pub name: String,
    pub section: String,
    pub markers: Markers,
    pub documentation: Documentation,
    pub arguments: Vec<Argument>,
    pub response: Response,
}

/// An argument of an operation.
pub struct Argument {
    pub name: String,
    pub about: String,
    pub kind: &'static ArgumentType,
    pub default: Option<Literal>,
    pub is_named: bool,
}

/// The table of operations.
pub struct Table {
    pub rows: Vec<Row>,
    pub operations: Vec<Operation>,
}

impl Table {
    /// Reads the table from the source of the core.
    pub fn read(reports: &Definitions) -> Result<Self> {
        Self::parse(&crate::read(FILE)?, reports).context(FILE)
    }

    fn parse(source: &str, reports: &Definitions) -> Result<Self> {
        let (_, body) = source.split_once("operations! {").context("there is no table")?;
        let (body, _) = body.split_once("\n}\n").context("the table has no end")?;
        let mut sections = body.split("\n    // ");
        let untitled = sections.next().unwrap_or_default();
        ensure!(untitled.trim().is_empty(), "the first row needs a title above it: // Title");
        let mut rows = Vec::new();
        for section in sections {
            let (title, text) = section.split_once('\n').context("a section is empty")?;
            let parser = |input: ParseStream<'_>| parse_rows(input, title);
            rows.extend(parser.parse_str(text).with_context(|| format!("section {title:?}"))?);
        }
        let mut operations = Vec::new();
        for row in &rows {
            if LANGUAGES.iter().any(|&(_, language)| row.markers.generates(language)) {
                let operation = Operation::new(row, reports);
                operations.push(operation.with_context(|| format!("operation {}", row.name))?);
            }
        }
        Ok(Self { rows, operations })
    }

    /// Returns the operations that are generated in a language.
    pub fn of(&self, language: Language) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(move |operation| operation.markers.generates(language))
    }
}

impl Markers {
    fn generates(&self, language: Language) -> bool {
        let is_report = self.in_c_report && language == Language::C;
        !self.rust_only && !is_report && !self.by_hand.contains(&language)
    }

    fn parse(&mut self, marker: &syn::meta::ParseNestedMeta<'_>) -> syn::Result<()> {
        match marker.path.require_ident()?.to_string().as_str() {
            "blocking" => self.blocking = true,
            "brief" => self.brief = true,
            "must_use" => self.must_use = true,
            "in_c_report" => self.in_c_report = true,
            "rust_only" => self.rust_only = true,
            "result" => self.result = Some(marker.value()?.parse::<Ident>()?.to_string()),
            "by_hand" => marker.parse_nested_meta(|name| {
                let found = LANGUAGES.iter().find(|language| name.path.is_ident(language.0));
                let found = found.ok_or_else(|| name.error("expected c, python or node"))?;
                self.by_hand.push(found.1);
                Ok(())
            })?,
            other => return Err(marker.error(format!("unknown marker {other}"))),
        }
        Ok(())
    }
}

impl Operation {
    fn new(row: &Row, reports: &Definitions) -> Result<Self> {
        let documentation = documentation::parse(&row.doc_lines)?;
        let mut arguments = Vec::new();
        for written in parse_arguments.parse2(row.arguments.clone())? {
            arguments.push(Argument::new(written, &documentation)?);
        }
        ensure!(
            arguments.is_sorted_by_key(|argument| (argument.default.is_some(), argument.is_named)),
            "arguments with defaults must follow the others, and named ones must come last"
        );
        let response = types::response(&row.response, reports)?;
        ensure!(
            documentation.returns.is_some() || !matches!(response, Response::Value(_)),
            "the documentation has no section \"# Returns\""
        );
        Ok(Self {
            name: row.name.clone(),
            section: row.section.clone(),
            markers: row.markers.clone(),
            documentation,
            arguments,
            response,
        })
    }

    /// Returns the name of the result in C and in scenarios.
    pub fn result_name(&self) -> &str {
        self.markers.result.as_deref().unwrap_or("result")
    }

    /// Adds their units to the names of the arguments that a text has in backquotes.
    pub fn with_units(&self, text: &str) -> String {
        self.arguments.iter().fold(text.to_owned(), |text, argument| {
            let with_unit = format!("`{}`", argument.name_with_unit());
            text.replace(&format!("`{}`", argument.name), &with_unit)
        })
    }

    /// Returns the Rust expression that calls it on `store`, with variables as arguments.
    pub fn call(&self) -> String {
        let names: Vec<_> = self.arguments.iter().map(|argument| &*argument.name).collect();
        format!("store.{}({})", self.name, names.join(", "))
    }
}

/// An argument as it is written.
struct WrittenArgument {
    name: String,
    kind: String,
    default: Option<String>,
    is_named: bool,
}

impl Argument {
    fn new(written: WrittenArgument, documentation: &Documentation) -> Result<Self> {
        let WrittenArgument { name, kind, default, is_named } = written;
        let Some(about) = documentation.arguments.get(&name).cloned() else {
            bail!("the section \"# Arguments\" has no item \"- `{name}`: ...\"");
        };
        ensure!(default.is_some() || !is_named, "the named argument {name} has no default");
        let kind = types::argument(&kind)?;
        let default = default.as_deref().map(types::literal).transpose()?;
        Ok(Self { name, about, kind, default, is_named })
    }

    /// Returns its name in C, Node.js and scenarios, where a duration is a number with a unit.
    pub fn name_with_unit(&self) -> String {
        format!("{}{}", self.name, self.kind.unit)
    }

    /// Returns its default, unless that is `None`, which stands for a missing value.
    pub fn default_value(&self) -> Option<&Literal> {
        self.default.as_ref().filter(|default| default.rust != "None")
    }
}

fn parse_rows(input: ParseStream<'_>, section: &str) -> syn::Result<Vec<Row>> {
    let mut rows = Vec::new();
    while !input.is_empty() {
        let attributes = input.call(Attribute::parse_outer)?;
        let mut markers = Markers::default();
        for attribute in attributes.iter().filter(|row| row.path().is_ident("bindings")) {
            attribute.parse_nested_meta(|marker| markers.parse(&marker))?;
        }
        input.parse::<Token![fn]>()?;
        let name = input.parse::<Ident>()?.to_string();
        let arguments = input.parse::<Group>()?.stream();
        input.parse::<Token![->]>()?;
        let response = text_until(input, &[";"])?;
        input.parse::<Token![;]>()?;
        let section = section.to_owned();
        let doc_lines = doc_lines(&attributes);
        rows.push(Row { name, section, markers, doc_lines, arguments, response });
    }
    Ok(rows)
}

fn parse_arguments(input: ParseStream<'_>) -> syn::Result<Vec<WrittenArgument>> {
    let mut arguments = Vec::new();
    while !input.is_empty() {
        let is_named = !input.call(Attribute::parse_outer)?.is_empty();
        let name = input.parse::<Ident>()?.to_string();
        input.parse::<Token![:]>()?;
        let mut kind = text_until(input, &[",", "=", "as"])?;
        if input.parse::<Option<Token![as]>>()?.is_some() {
            kind = text_until(input, &[",", "="])?;
        }
        let equals = input.parse::<Option<Token![=]>>()?;
        let default = equals.map(|_| text_until(input, &[","])).transpose()?;
        input.parse::<Option<Token![,]>>()?;
        arguments.push(WrittenArgument { name, kind, default, is_named });
    }
    Ok(arguments)
}

/// Returns the tokens before the first of `ends`, without spaces between them.
fn text_until(input: ParseStream<'_>, ends: &[&str]) -> syn::Result<String> {
    let mut text = String::new();
    while let Some((token, _)) = input.cursor().token_tree()
        && !ends.contains(&token.to_string().as_str())
    {
        text += &input.parse::<TokenTree>()?.to_string();
    }
    Ok(text)
}

#[test]
fn rows_that_cannot_be_translated_are_explained() {
    let argument = "/// # Arguments\n/// - `a`: it.\n";
    let cases = [
        ("", "fn f(a: u32) -> ();", "operation f: the section \"# Arguments\" has no item"),
        (argument, "fn f(a: f32) -> ();", "operation f: arguments of type f32 cannot be"),
        (argument, "fn f(a: u32 = MAX) -> ();", "operation f: the default MAX cannot be"),
        (argument, "fn f(#[named] a: u32) -> ();", "the named argument a has no default"),
        ("", "fn f() -> Batch;", "operation f: results of type Batch cannot be"),
        ("", "fn f() -> usize;", "no section \"# Returns\""),
        ("/// See [`Batch`].\n", "fn f() -> ();", "the link [`Batch`] cannot be"),
        ("", "#[bindings(fast)] fn f() -> ();", "unknown marker fast"),
    ];
    let parse = |documentation: &str, row: &str| {
        let row = format!("/// Does it.\n{documentation}/// # Errors\n/// - `Io`: no.\n{row}");
        Table::parse(&format!("operations! {{\n    // Title\n{row}\n}}\n"), &Definitions::new())
    };
    for (documentation, row, expected) in cases {
        let message = format!("{:#}", parse(documentation, row).err().expect(row));
        assert!(message.contains(expected), "{message}");
    }
    let table = parse("", "#[bindings(rust_only)] fn f(a: f32) -> Batch;").unwrap();
    assert_eq!(table.rows.len(), 1);
    assert!(table.operations.is_empty());
}
