//! The types of arguments and results in all languages.

use anyhow::{Context, Result, bail};

use crate::reports::Definitions;

/// What to do about a row that cannot be translated.
const REMEDY: &str = "add it to tools/xtask/codegen/src/operations/types.rs, or mark the row with \
                      by_hand(c, python, node) or rust_only";

/// A type of arguments. In its expressions, `$` stands for the name of the argument.
pub struct ArgumentType {
    /// The type in the table.
    pub rust: &'static str,
    /// Appended to the name in C, Node.js and scenarios.
    pub unit: &'static str,
    /// The parameter of the exported function.
    pub c: Parameter,
    /// The parameter of the method, and its conversion for C.
    pub cpp: Parameter,
    /// The parameter of the compiled method.
    pub python: Parameter,
    /// The type in Python's stubs.
    pub stub: &'static str,
    /// The parameter of the method, and its conversion for JSON.
    pub node: Parameter,
    /// The method of `Field` that converts it from JSON.
    pub node_field: &'static str,
    /// Reads it from the `step` of a scenario, in Rust.
    pub rust_step: &'static str,
    /// The same in C.
    pub c_step: &'static str,
}

/// An argument in one language.
pub struct Parameter {
    pub kind: &'static str,
    /// Converts it for the next layer.
    conversion: &'static str,
    /// Follows its description.
    pub note: &'static str,
}

const fn plain(kind: &'static str) -> Parameter {
    converted(kind, "$")
}

const fn converted(kind: &'static str, conversion: &'static str) -> Parameter {
    Parameter { kind, conversion, note: "" }
}

impl Parameter {
    const fn noted(self, note: &'static str) -> Self {
        Self { note, ..self }
    }

    /// Returns the expression that converts the argument `name`.
    pub fn converted(&self, name: &str) -> String {
        self.conversion.replace('$', name)
    }
}

const NUMBER: ArgumentType = ArgumentType {
    rust: "u64",
    unit: "",
    c: plain("u64"),
    cpp: plain("std::uint64_t"),
    python: plain("u64"),
    stub: "int",
    node: plain("number"),
    node_field: "integer",
    rust_step: r#"number(step, "$", 0)"#,
    c_step: r#"number(step, "$", 0)"#,
};

const TEXT: ArgumentType = ArgumentType {
    rust: "&str",
    unit: "",
    c: converted("In<'_, c_char>", r#"$.text("$")?"#),
    cpp: converted("const std::string &", "detail::without_nul($)"),
    python: plain("&str"),
    stub: "str",
    node: plain("string"),
    node_field: "text",
    rust_step: r#"text(step, "$")"#,
    c_step: r#"text(step, "$")"#,
};

const ARGUMENTS: &[ArgumentType] = &[
    NUMBER,
    TEXT,
    ArgumentType {
        rust: "u32",
        c: plain("u32"),
        cpp: plain("std::uint32_t"),
        python: plain("u32"),
        node_field: "integer32",
        rust_step: r#"number(step, "$", 0) as u32"#,
        c_step: r#"(uint32_t)number(step, "$", 0)"#,
        ..NUMBER
    },
    ArgumentType {
        rust: "Option<u32>",
        c: converted("i64", r#"optional_u32($, "$")?"#).noted("Can be -1 for none."),
        cpp: converted("std::optional<std::uint32_t>", "$ ? std::int64_t{*$} : -1"),
        python: plain("Option<u32>"),
        stub: "int | None",
        node_field: "integer32",
        rust_step: r#"step["$"].as_u64().map(|number| number as u32)"#,
        c_step: r#"field(step, "$") ? (int64_t)number(step, "$", 0) : -1"#,
        ..NUMBER
    },
    ArgumentType {
        rust: "i64",
        c: plain("i64"),
        cpp: plain("std::int64_t"),
        python: plain("i64"),
        node_field: "time",
        rust_step: r#"number(step, "$", 0) as i64"#,
        c_step: r#"(int64_t)number(step, "$", 0)"#,
        ..NUMBER
    },
    ArgumentType {
        rust: "usize",
        c: plain("usize"),
        cpp: plain("std::size_t"),
        python: plain("usize"),
        node_field: "count",
        rust_step: r#"number(step, "$", 0) as usize"#,
        ..NUMBER
    },
    ArgumentType {
        rust: "Position",
        c: converted("u64", "Position::new($)"),
        python: converted("u64", "Position::new($)"),
        node: converted("bigint | number", "toOffset('$', $)"),
        node_field: "position",
        rust_step: r#"Position::new(number(step, "$", 0))"#,
        ..NUMBER
    },
    ArgumentType {
        rust: "QueueOffset",
        c: converted("u64", "QueueOffset::new($)"),
        python: converted("u64", "QueueOffset::new($)"),
        node: converted("bigint | number", "toOffset('$', $)"),
        node_field: "offset",
        rust_step: r#"QueueOffset::new(number(step, "$", 0))"#,
        ..NUMBER
    },
    ArgumentType {
        rust: "Duration",
        unit: "_ms",
        c: converted("u64", "Duration::from_millis($)"),
        cpp: converted("std::chrono::milliseconds", "detail::milliseconds($)"),
        python: converted("f64", r#"duration("$", $)?"#).noted("In seconds."),
        stub: "_Duration",
        node: converted("number", "toDuration('$', $)"),
        node_field: "duration",
        rust_step: r#"Duration::from_millis(number(step, "$", 0))"#,
        ..NUMBER
    },
    ArgumentType {
        rust: "Option<Duration>",
        unit: "_ms",
        c: converted("i64", r#"optional_duration($, "$")?"#)
            .noted("With -1, the option of the store applies."),
        cpp: converted("std::optional<std::chrono::milliseconds>", "$ ? $->count() : -1"),
        python: converted("Option<f64>", r#"$.map(|time| duration("$", time)).transpose()?"#)
            .noted("In seconds."),
        stub: "_Duration | str | None",
        node: converted("number", "toDuration('$', $)"),
        node_field: "duration",
        rust_step: r#"step["$"].as_u64().map(Duration::from_millis)"#,
        c_step: r#"field(step, "$") ? (int64_t)number(step, "$", 0) : -1"#,
    },
    ArgumentType {
        rust: "bool",
        unit: "",
        c: converted("i32", "$ != 0").noted("0 means false."),
        cpp: plain("bool"),
        python: plain("bool"),
        stub: "bool",
        node: plain("boolean"),
        node_field: "boolean",
        rust_step: r#"step["$"] == true"#,
        c_step: r#"cJSON_IsTrue(field(step, "$"))"#,
    },
    ArgumentType {
        rust: "Option<&str>",
        c: converted("In<'_, c_char>", r#"$.text_or_none("$")?"#).noted("Can be NULL."),
        cpp: plain("const char *"),
        python: plain("Option<&str>"),
        stub: "str | None",
        rust_step: r#"step["$"].as_str()"#,
        ..TEXT
    },
    ArgumentType {
        rust: "&Path",
        c: converted("In<'_, c_char>", r#"$.path("$")?"#),
        python: plain("PathBuf"),
        stub: "_Path",
        node: converted("string | URL", "toPath('$', $)"),
        rust_step: r#"folder.join(text(step, "$"))"#,
        c_step: r#"scenario_path(step, "$", (char[8192]){0})"#,
        ..TEXT
    },
    ArgumentType {
        rust: "Role",
        unit: "",
        c: converted("i32", r#"required_choice($, "$", &ROLES)?"#).noted("A spanlog_role."),
        cpp: plain("spanlog_role"),
        python: converted("&str", "parse_choice($)?")
            .noted(r#"One of "read-write", "cold", "retiring", "draining" and "read-only"."#),
        stub: "Role",
        node: plain("Role"),
        node_field: "parsed",
        rust_step: r#"text(step, "$").parse()?"#,
        c_step: r#"word(text(step, "$"), ROLES)"#,
    },
    ArgumentType {
        rust: "JobState",
        unit: "",
        c: converted("i32", r#"required_choice($, "$", &JOB_STATES)?"#)
            .noted("A spanlog_job_state."),
        cpp: plain("spanlog_job_state"),
        python: converted("&str", "parse_choice($)?")
            .noted(r#"One of "ready", "running", "delayed" and "dead"."#),
        stub: "JobState",
        node: plain("JobState"),
        node_field: "parsed",
        rust_step: r#"text(step, "$").parse()?"#,
        c_step: r#"word(text(step, "$"), JOB_STATES)"#,
    },
];

/// Returns the translation of the type of an argument.
pub fn argument(rust: &str) -> Result<&'static ArgumentType> {
    let found = ARGUMENTS.iter().find(|kind| kind.rust == rust);
    found.with_context(|| format!("arguments of type {rust} cannot be translated: {REMEDY}"))
}

/// The default of an argument.
pub struct Literal {
    pub rust: String,
    /// In C and JavaScript.
    pub c: String,
    pub cpp: String,
    pub python: String,
}

/// Returns the translation of a default.
pub fn literal(rust: &str) -> Result<Literal> {
    let [c, cpp, python] = match rust {
        "None" => ["NULL", "nullptr", "None"],
        "false" => ["false", "false", "False"],
        "true" => ["true", "true", "True"],
        "Duration::ZERO" => ["0", "{}", "0.0"],
        "Position::ZERO" | "QueueOffset::ZERO" => ["0"; 3],
        _ if rust.parse::<u64>().is_ok() || rust.starts_with('"') => [rust; 3],
        _ => bail!("the default {rust} cannot be translated: {REMEDY}"),
    };
    Ok(Literal { rust: rust.into(), c: c.into(), cpp: cpp.into(), python: python.into() })
}

/// The result of an operation.
pub enum Response {
    Nothing,
    Value(&'static ValueType),
    /// C returns it as JSON text.
    Json(Json),
}

/// A type of results that the languages receive as JSON.
pub enum Json {
    /// A structure of the core with this name.
    Report(String),
    Text,
    Value(&'static ValueType),
    List(Box<Json>),
    Optional(Box<Json>),
}

impl Json {
    fn of(rust: &str, reports: &Definitions) -> Option<Self> {
        let inner = |outer| {
            let inner = rust.strip_prefix(outer)?.strip_suffix('>')?;
            Self::of(inner, reports).map(Box::new)
        };
        let name = rust.rsplit("::").next()?;
        // JSON would round a large position.
        let value = VALUES.iter().find(|value| value.rust == rust && !value.is_bigint());
        if reports.get(name).is_some_and(|definition| !definition.is_enum) {
            Some(Self::Report(name.to_owned()))
        } else if rust == "String" {
            Some(Self::Text)
        } else if let Some(value) = value {
            Some(Self::Value(value))
        } else if let Some(element) = inner("Vec<") {
            Some(Self::List(element))
        } else {
            inner("Option<").map(Self::Optional)
        }
    }

    /// Returns the type in Python's stubs.
    pub fn stub(&self) -> String {
        match self {
            Self::Report(name) => name.clone(),
            Self::Text => "str".to_owned(),
            Self::Value(value) => value.stub.to_owned(),
            Self::List(element) => format!("list[{}]", element.stub()),
            Self::Optional(inner) => format!("{} | None", inner.stub()),
        }
    }

    /// Returns the type in TypeScript.
    pub fn node(&self) -> String {
        match self {
            Self::Report(name) => name.clone(),
            Self::Text => "string".to_owned(),
            Self::Value(value) => value.node.to_owned(),
            Self::List(element) if matches!(**element, Self::Optional(_)) => {
                format!("({})[]", element.node())
            }
            Self::List(element) => format!("{}[]", element.node()),
            Self::Optional(inner) => format!("{} | null", inner.node()),
        }
    }

    /// Describes the JSON text, for C.
    pub fn description(&self) -> String {
        match self {
            Self::Report(name) => format!("an object of type {name}"),
            Self::Text | Self::Value(_) => format!("a {}", self.node()),
            Self::List(element) => match **element {
                Self::Text | Self::Value(_) => format!("an array of {}s", element.node()),
                _ => format!("an array of {}", element.node()),
            },
            Self::Optional(inner) => format!("{}, or null", inner.description()),
        }
    }
}

/// A type of results that is a number or a boolean in all languages.
pub struct ValueType {
    rust: &'static str,
    /// The type that the exported function writes, as Rust names it.
    pub ffi: &'static str,
    /// The same type in C.
    pub c: &'static str,
    pub stub: &'static str,
    /// A `bigint` is a position or an offset, whose method `get` returns the number.
    pub node: &'static str,
}

const VALUES: &[ValueType] = &[
    ValueType { rust: "bool", ffi: "bool", c: "bool", stub: "bool", node: "boolean" },
    ValueType { rust: "usize", ffi: "usize", c: "size_t", stub: "int", node: "number" },
    ValueType { rust: "u32", ffi: "u32", c: "uint32_t", stub: "int", node: "number" },
    ValueType { rust: "i64", ffi: "i64", c: "int64_t", stub: "int", node: "number" },
    ValueType { rust: "u64", ffi: "u64", c: "uint64_t", stub: "int", node: "number" },
    ValueType { rust: "Position", ffi: "u64", c: "uint64_t", stub: "int", node: "bigint" },
    ValueType { rust: "QueueOffset", ffi: "u64", c: "uint64_t", stub: "int", node: "bigint" },
];

impl ValueType {
    /// Returns true for positions and queue offsets.
    pub fn is_bigint(&self) -> bool {
        self.node == "bigint"
    }
}

/// Returns the translation of the type of a result.
pub fn response(rust: &str, reports: &Definitions) -> Result<Response> {
    if let Some(value) = VALUES.iter().find(|value| value.rust == rust) {
        return Ok(Response::Value(value));
    }
    if rust == "()" {
        return Ok(Response::Nothing);
    }
    let json = Json::of(rust, reports).map(Response::Json);
    json.with_context(|| format!("results of type {rust} cannot be translated: {REMEDY}"))
}

#[test]
fn nested_results_are_translated() {
    let translated = |rust| {
        let json = Json::of(rust, &Definitions::new())?;
        Some([json.stub(), json.node(), json.description()])
    };
    assert_eq!(
        translated("Option<u64>").unwrap(),
        ["int | None", "number | null", "a number, or null"]
    );
    assert_eq!(
        translated("Vec<String>").unwrap(),
        ["list[str]", "string[]", "an array of strings"]
    );
    assert_eq!(translated("Vec<Position>"), None, "Node.js would round it");
}
