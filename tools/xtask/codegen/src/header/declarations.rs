//! The declarations of the C header: the output of cbindgen, in the order in which they are used.

use std::collections::BTreeSet;

use crate::operations::C_FILE;
use crate::path;

/// What cbindgen writes between the name of an enumeration and its values.
const ENUM_TYPE: &str =
    "\n#if __STDC_VERSION__ >= 202311L\n  : int32_t\n#endif // __STDC_VERSION__ >= 202311L\n {";

/// What a part of the header declares.
pub struct Contents {
    pub title: &'static str,
    /// The names of its source files.
    pub files: &'static [&'static str],
    /// The names of its functions in the generated source file.
    pub generated: Vec<String>,
}

/// Returns the declarations of all parts.
pub fn declarations(parts: &[Contents]) -> String {
    let config =
        cbindgen::Config::from_file(path("ffi/cbindgen.toml")).expect("a valid configuration");
    let mut builder = cbindgen::Builder::new().with_config(config).with_src(path(C_FILE));
    let mut sources = vec![String::new(); parts.len()];
    for (source, part) in sources.iter_mut().zip(parts) {
        for file in part.files.iter().map(|file| path(&format!("ffi/src/{file}.rs"))) {
            *source += &std::fs::read_to_string(&file).expect("a readable source file");
            builder = builder.with_src(file);
        }
        source.extend(part.generated.iter().map(|name| format!("fn {name}(")));
    }
    let mut output = Vec::new();
    builder.generate().expect("valid declarations").write(&mut output);
    let output = String::from_utf8(output).expect("a header is text");
    let mut items: Vec<_> = output.trim().split("\n\n").map(Item::new).collect();
    items.sort_by_cached_key(|item| location(&item.name, &sources));

    let mut known = BTreeSet::new();
    let mut text = String::new();
    let mut last_part = None;
    for item in &items {
        let (part, _) = location(&item.name, &sources);
        if last_part.replace(part) != Some(part) {
            let title = format!("{}. {} ", part + 1, parts[part].title);
            text += &format!("\n/* {title:=<93} */\n");
        }
        let is_new =
            |name: &&str| *name != item.name && output.contains(&format!("typedef struct {name} "));
        for name in names(&item.code).filter(is_new) {
            if known.insert(name) {
                text += &format!("\ntypedef struct {name} {name};\n");
            }
        }
        text += &format!("\n{}", item.declaration(!known.insert(&item.name)));
    }
    text
}

/// Returns the names of types and functions.
fn names(code: &str) -> impl Iterator<Item = &str> {
    let words = code.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("spanlog_"))
}

/// Returns the part whose source declares a name, and the offset there.
fn location(name: &str, sources: &[String]) -> (usize, usize) {
    let forms =
        ["fn @(", "struct @ {", "struct @<", "enum @ {"].map(|form| form.replace('@', name));
    let find = |source: &String| forms.iter().find_map(|form| source.find(form));
    let found = sources.iter().enumerate().find_map(|(part, source)| Some((part, find(source)?)));
    found.unwrap_or_else(|| panic!("no part of the header declares {name}"))
}

/// A declaration in the output of cbindgen.
struct Item {
    name: String,
    text: String,
    /// The text without comments.
    code: String,
}

impl Item {
    fn new(item: &str) -> Self {
        let is_comment = |line: &str| line.trim_start().starts_with(['*', '/']);
        let mut text = String::new();
        let mut code = String::new();
        for line in item.lines() {
            let mut line = line.to_owned() + "\n";
            if !is_comment(&line) {
                line = with_pointers(&line);
                code += &line;
            }
            text += &line;
        }
        let head = code.split(['(', '{', ';', '#']).next();
        let name = head.and_then(|head| names(head).last()).expect("a declaration has a name");
        Self { name: name.to_owned(), text, code }
    }

    /// Returns the text in the style of the header. `is_known` is true for a structure that was
    /// declared before.
    fn declaration(&self, is_known: bool) -> String {
        let name = &self.name;
        let begin = format!("SPANLOG_ENUM({name}) {{");
        let mut text = self.text.replace(&format!("enum {name}{ENUM_TYPE}"), &begin);
        if let Some((values, _)) = text.split_once("\n};\n#if") {
            text = format!("{values}\n}};\n");
        }
        if is_known {
            text = text.replace(&format!("typedef struct {name}"), &format!("struct {name}"));
            text = text.replace(&format!("}} {name};"), "};").replace(&format!(" {name};"), ";");
        }
        if self.code.starts_with("SPANLOG_API") {
            text = text.replace(&self.code, &with_short_lines(&self.code));
        }
        // The comment on `struct_size` says this if the caller sets it.
        if self.text.contains(&format!("* sizeof({name}).")) {
            text += &format!("#define {}_INIT SPANLOG_SIZED({name})\n", name.to_uppercase());
        }
        with_short_comments(&text)
    }
}

/// Replaces the pointer types `In<T>`, `Out<T>` and `OutSized<T>`, and removes `struct` before the
/// names of types.
fn with_pointers(line: &str) -> String {
    let mut line = line.to_owned();
    while let Some(end) = line.find('>').filter(|_| !line.starts_with('#')) {
        let open = line[..end].rfind('<').expect("a type in angle brackets");
        let start = line[..open].rfind(['(', ' ', '<']).map_or(0, |before| before + 1);
        let target = line[open + 1..end].trim_end();
        let is_pointer = target.ends_with('*');
        let pointer = match &line[start..open] {
            "In" if is_pointer => format!("{target}const *"),
            "In" => format!("const {target} *"),
            _ if is_pointer => format!("{} **", target.trim_end_matches('*')),
            _ => format!("{target} *"),
        };
        line = format!("{}{pointer}{}", &line[..start], line[end + 1..].trim_start_matches(' '));
    }
    if line.starts_with("typedef ") { line } else { line.replace("struct spanlog_", "spanlog_") }
}

/// Wraps the declaration of a function after 100 columns.
fn with_short_lines(code: &str) -> String {
    let code = code.split_whitespace().collect::<Vec<_>>().join(" ");
    if code.len() <= 100 {
        return code + "\n";
    }
    let (head, parameters) = code.split_once('(').expect("a function has parameters");
    let mut text = format!("{head}(");
    let mut column = usize::MAX;
    for parameter in parameters.split_inclusive(',') {
        let parameter = parameter.trim();
        if column.saturating_add(parameter.len()) >= 100 {
            text += "\n   ";
            column = 3;
        }
        text += &format!(" {parameter}");
        column += parameter.len() + 1;
    }
    text + "\n"
}

/// Puts comments that have one line of text on one line.
fn with_short_comments(text: &str) -> String {
    let mut parts = text.split("/**\n");
    let mut short = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (comment, rest) = part.split_once("*/\n").expect("the end of a comment");
        match comment.trim().split_once('\n') {
            None if comment.trim().len() <= 91 => {
                short += &format!("/** {} */\n{rest}", comment.trim().trim_start_matches("* "));
            }
            _ => short += &format!("/**\n{part}"),
        }
    }
    short
}
