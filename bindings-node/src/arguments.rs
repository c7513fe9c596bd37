//! Arguments and options, which JavaScript passes as JSON. Positions and offsets are strings,
//! because JavaScript's numbers have only 53 bits.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use serde_json::{Map, Value};
use spanlog::config::{DirectoryOptions, OptionValue, Thresholds};
use spanlog::jobs::Seek;
use spanlog::read::{Boundary, KeyKind, KeyQuery, PropertyFilter, TagFilter};
use spanlog::report::Usage;
use spanlog::{
    CursorOptions, Error, Options, Position, QueueOffset, QueueOptions, ReadLimits, Result,
};

use crate::batch::MAX_BATCH_BYTES;
use crate::errors::invalid;
use crate::names::{camel, snake};

/// The fields of a JSON object. Unknown fields are ignored here: `lib/fields.js` rejects them.
pub struct Arguments(Map<String, Value>);

/// A field with its name, for error messages.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    name: &'a str,
    value: &'a Value,
}

impl Arguments {
    pub fn parse(text: &str) -> Result<Self> {
        match serde_json::from_str(text) {
            Ok(Value::Object(fields)) => Ok(Self(fields)),
            _ => Err(invalid("options must be an object")),
        }
    }

    /// Returns a field, or `None` if it is missing or null.
    pub fn get<'a>(&'a self, name: &'a str) -> Option<Field<'a>> {
        let value = self.0.get(name).filter(|value| !value.is_null())?;
        Some(Field { name, value })
    }

    /// Returns a required field.
    pub fn required<'a>(&'a self, name: &'a str) -> Result<Field<'a>> {
        self.get(name).ok_or_else(|| invalid(format!("{name} is missing")))
    }

    pub fn text<'a>(&'a self, name: &'a str) -> Result<&'a str> {
        self.required(name)?.text()
    }

    pub fn queue(&self) -> Result<u32> {
        self.required("queue")?.integer32()
    }

    pub fn lease(&self) -> Result<spanlog::Lease> {
        self.required("lease")?.parsed()
    }

    /// Returns the reason for a dead letter.
    pub fn reason(&self) -> Result<Option<&str>> {
        self.get("reason").map(Field::text).transpose()
    }

    pub fn offset(&self, name: &str) -> Result<QueueOffset> {
        self.required(name)?.offset()
    }

    pub fn position(&self, name: &str) -> Result<Position> {
        self.required(name)?.position()
    }

    /// Returns a duration in milliseconds.
    pub fn duration(&self, name: &str) -> Result<Duration> {
        self.required(name)?.duration()
    }

    pub fn limits(&self) -> Result<ReadLimits> {
        let mut limits = ReadLimits::new();
        if let Some(max) = self.get("maxMessages") {
            limits.max_messages = max.count()?;
        }
        self.get("maxBytes").map_or(Ok(()), |max| max.set(&mut limits.max_bytes))?;
        limits.max_bytes = limits.max_bytes.min(MAX_BATCH_BYTES);
        Ok(limits)
    }

    /// Returns whether to verify the checksums of messages.
    pub fn verify(&self) -> Result<bool> {
        self.get("verify").map_or(Ok(true), Field::boolean)
    }

    pub fn cursor(&self) -> Result<CursorOptions> {
        let mut options = CursorOptions::new();
        let integer = |field: Field<'_>| field.integer();
        if let Some(queues) = self.get("queues") {
            options.queues = Some(queues.numbers()?);
        }
        let duration = |field: Field<'_>| field.integer().map(Duration::from_millis);
        options.hold_age = self.get("holdAgeMs").map(duration).transpose()?;
        options.hold_bytes = self.get("holdBytes").map(integer).transpose()?;
        options.from_end = self.get("fromEnd").map_or(Ok(false), Field::boolean)?;
        options.visibility = self.get("visibilityMs").map(duration).transpose()?;
        if let Some(max) = self.get("maxPending") {
            options.max_pending = Some(max.count()?);
        }
        options.max_attempts = self.get("maxAttempts").map(Field::integer32).transpose()?;
        options.by_priority = self.get("byPriority").map(Field::boolean).transpose()?;
        options.ordered = self.get("ordered").map(Field::boolean).transpose()?;
        options.keep_leases = self.get("keepLeases").map_or(Ok(false), Field::boolean)?;
        if let Some(tags) = self.get("tags") {
            options.tags = TagFilter::parse(tags.text()?)?;
        }
        if let Some(condition) = self.get("where") {
            options.condition = Some(PropertyFilter::parse(condition.text()?)?);
        }
        Ok(options)
    }

    pub fn seek(&self) -> Result<Seek> {
        if let Some(time) = self.get("timeMs") {
            return Ok(Seek::Time { time_ms: time.integer()? as i64 });
        }
        let Some(to) = self.get("to") else {
            return Ok(Seek::Offset { queue: self.queue()?, offset: self.offset("offset")? });
        };
        let mut seek = Seek::Start;
        to.choose(&[("start", Seek::Start), ("end", Seek::End)], &mut seek)?;
        Ok(seek)
    }

    pub fn usage(&self) -> Result<Option<Usage>> {
        let Some(used) = self.get("usedBytes") else { return Ok(None) };
        Ok(Usage::new(used.integer()?, self.required("availableBytes")?.integer()?))
    }

    pub fn query(&self) -> Result<KeyQuery> {
        let mut query = KeyQuery::new();
        let time = |name: &str| self.get(name).map(|field| field.integer()).transpose();
        query.from_ms = time("fromMs")?.map_or(query.from_ms, |ms| ms as i64);
        query.to_ms = time("toMs")?.map_or(query.to_ms, |ms| ms as i64);
        if let Some(max) = self.get("maxMessages") {
            query.max_messages = max.count()?;
        }
        let kinds =
            [("key", KeyKind::Key), ("unique_id", KeyKind::UniqueId), ("tag", KeyKind::Tag)];
        self.get("kind").map_or(Ok(()), |kind| kind.choose(&kinds, &mut query.kind))?;
        Ok(query)
    }

    pub fn boundary(&self) -> Result<Boundary> {
        let mut boundary = Boundary::Lower;
        let choices = [("lower", Boundary::Lower), ("upper", Boundary::Upper)];
        self.get("boundary").map_or(Ok(()), |name| name.choose(&choices, &mut boundary))?;
        Ok(boundary)
    }
}

impl<'a> Field<'a> {
    /// Creates the error for an invalid value.
    fn error(self, expected: &str) -> Error {
        invalid(format!("{} is {}: it must be {expected}", self.name, self.value))
    }

    pub fn text(self) -> Result<&'a str> {
        self.value.as_str().ok_or_else(|| self.error("a string"))
    }

    /// Returns a 64-bit integer, given as a number or a string.
    pub fn integer(self) -> Result<u64> {
        let number = match self.value {
            Value::String(digits) => digits.parse().ok(),
            value => value.as_u64(),
        };
        number.ok_or_else(|| self.error("an integer from 0 to 2^53 - 1"))
    }

    pub fn integer32(self) -> Result<u32> {
        u32::try_from(self.integer()?).map_err(|_| self.error("an integer from 0 to 2^32 - 1"))
    }

    /// Returns a time in milliseconds since 1970.
    pub fn time(self) -> Result<i64> {
        Ok(self.integer()? as i64)
    }

    pub fn count(self) -> Result<usize> {
        Ok(self.integer32()? as usize)
    }

    pub fn position(self) -> Result<Position> {
        self.integer().map(Position::new)
    }

    pub fn offset(self) -> Result<QueueOffset> {
        self.integer().map(QueueOffset::new)
    }

    /// Returns a duration, given in milliseconds.
    pub fn duration(self) -> Result<Duration> {
        self.integer().map(Duration::from_millis)
    }

    pub fn boolean(self) -> Result<bool> {
        self.value.as_bool().ok_or_else(|| self.error("true or false"))
    }

    /// Parses a string with the core's own parser.
    pub fn parsed<T: FromStr<Err = Error>>(self) -> Result<T> {
        self.text()?.parse()
    }

    fn numbers(self) -> Result<Vec<u32>> {
        let number = |value| Field { name: self.name, value }.integer32();
        self.array()?.iter().map(number).collect()
    }

    fn array(self) -> Result<&'a Vec<Value>> {
        self.value.as_array().ok_or_else(|| self.error("an array"))
    }

    pub fn object(self) -> Result<Arguments> {
        let fields = self.value.as_object().ok_or_else(|| self.error("an object"))?;
        Ok(Arguments(fields.clone()))
    }

    /// Sets `target` to the value with this name.
    fn choose<T: Copy>(self, choices: &[(&str, T)], target: &mut T) -> Result<()> {
        let found = choices.iter().find(|(name, _)| self.value == name);
        let names: Vec<&str> = choices.iter().map(|choice| choice.0).collect();
        *target = found.ok_or_else(|| self.error(&names.join(" or ")))?.1;
        Ok(())
    }

    /// Sets `target` to this integer.
    fn set(self, target: &mut u64) -> Result<()> {
        *target = self.integer()?;
        Ok(())
    }
}

/// Returns the options of a store. Unknown options are errors.
pub fn options(arguments: &Arguments) -> Result<Options> {
    let mut options = Options::new();
    set_options(arguments, |name, value| options.set(name, value))?;
    options.directories = directories(arguments, options.thresholds)?;
    Ok(options)
}

/// Returns the options of a record queue. Unknown options are errors.
pub fn queue_options(arguments: &Arguments) -> Result<QueueOptions> {
    let mut options = QueueOptions::new();
    set_options(arguments, |name, value| options.set(name, value))?;
    options.directories = directories(arguments, options.thresholds)?;
    Ok(options)
}

/// Passes the name and the value of each option to `set`, except those of directories.
fn set_options(arguments: &Arguments, mut set: impl FnMut(&str, &str) -> Result<()>) -> Result<()> {
    for (name, value) in arguments.0.iter().filter(|(name, _)| *name != "directories") {
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text.clone(),
            Value::Object(_) if name == "thresholds" => {
                let text = given_thresholds(Field { name, value })?;
                if text.is_empty() { continue } else { text }
            }
            value => value.to_string(),
        };
        set(&snake(name), &text)?;
    }
    Ok(())
}

fn directories(arguments: &Arguments, defaults: Thresholds) -> Result<Vec<DirectoryOptions>> {
    let parse = |value| directory(Field { name: "directories", value }, defaults);
    arguments.get("directories").map_or(Ok(&Vec::new()), Field::array)?.iter().map(parse).collect()
}

/// Returns the options of a directory, which is given as a path or an object. Thresholds that it
/// does not set are those of `defaults`.
pub fn directory(field: Field<'_>, defaults: Thresholds) -> Result<DirectoryOptions> {
    if let Ok(path) = field.text() {
        return Ok(DirectoryOptions::new(path));
    }
    let fields = field.object()?;
    let mut directory = DirectoryOptions::new(fields.text("path")?);
    directory.role = fields.get("role").map(Field::parsed).transpose()?;
    let given = fields.get("thresholds").map(given_thresholds).transpose()?;
    if let Some(text) = given.filter(|text| !text.is_empty()) {
        directory.set_thresholds(&text, defaults)?;
    }
    Ok(directory)
}

/// Returns only the thresholds that an object names, as text: the others stay as they are saved.
fn given_thresholds(field: Field<'_>) -> Result<String> {
    let all = thresholds(field, Thresholds::default())?.to_string();
    let object = field.object()?;
    let is_given = |part: &&str| {
        let name = part.split(':').next().unwrap_or_default();
        object.0.keys().any(|key| key.starts_with(name))
    };
    Ok(all.split(',').filter(is_given).collect::<Vec<_>>().join(","))
}

/// Converts the values of options to an object with names in camel case.
pub fn options_to_json(values: BTreeMap<&str, OptionValue>) -> Value {
    values.into_iter().map(|(name, value)| (camel(name), serde_json::json!(value))).collect()
}

fn thresholds(field: Field<'_>, mut thresholds: Thresholds) -> Result<Thresholds> {
    for (name, value) in &field.object()?.0 {
        let threshold = Field { name, value };
        let ratio = || value.as_f64().ok_or_else(|| threshold.error("a ratio"));
        match &**name {
            "clean" => thresholds.clean = ratio()?,
            "force" => thresholds.force = ratio()?,
            "refuse" => thresholds.refuse = ratio()?,
            "hysteresis" => thresholds.hysteresis = ratio()?,
            "cleanFreeBytes" => thresholds.clean_free_bytes = threshold.integer()?,
            "forceFreeBytes" => thresholds.force_free_bytes = threshold.integer()?,
            "refuseFreeBytes" => thresholds.refuse_free_bytes = threshold.integer()?,
            _ => return Err(invalid(format!("unknown threshold {name}"))),
        }
    }
    Ok(thresholds)
}
