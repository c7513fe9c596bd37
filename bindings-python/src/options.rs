//! Conversion of keyword arguments into options of the core.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use pyo3::types::{PyBool, PyDict, PyInt, PyString};
use spanlog::config::{DirectoryOptions, OptionInfo, OptionKind, OptionValue, Role, Thresholds};
use spanlog::quantity::{parse_duration, parse_size_bytes};
use spanlog::{Error, ErrorKind};

use crate::arguments::{Argument, argument_error, items};
use crate::errors::into_exception;
use crate::time::{duration, milliseconds};

/// Disk usage thresholds: any object with the attributes of `spanlog.Thresholds`.
#[derive(FromPyObject)]
pub struct PyThresholds {
    clean: f64,
    force: f64,
    refuse: f64,
    clean_free_bytes: u64,
    force_free_bytes: u64,
    refuse_free_bytes: u64,
    hysteresis: f64,
}

impl From<PyThresholds> for Thresholds {
    fn from(thresholds: PyThresholds) -> Self {
        Self::new()
            .clean(thresholds.clean)
            .force(thresholds.force)
            .refuse(thresholds.refuse)
            .clean_free_bytes(thresholds.clean_free_bytes)
            .force_free_bytes(thresholds.force_free_bytes)
            .refuse_free_bytes(thresholds.refuse_free_bytes)
            .hysteresis(thresholds.hysteresis)
    }
}

/// A directory: any object with the attributes of `spanlog.Directory`.
#[derive(FromPyObject)]
struct PyDirectory<'py> {
    path: PathBuf,
    role: Option<String>,
    thresholds: Option<Bound<'py, PyAny>>,
}

/// Converts the argument `name`, a path or a `spanlog.Directory`.
pub fn directory(name: impl Display, object: &Bound<'_, PyAny>) -> PyResult<DirectoryOptions> {
    if let Ok(path) = object.extract::<PathBuf>() {
        return Ok(DirectoryOptions::new(path));
    }
    let directory: PyDirectory<'_> = object
        .extract()
        .map_err(|error| argument_error(name, "a path or a spanlog.Directory", object, error))?;
    let role = directory.role.map(|role| parse_choice::<Role>(&role)).transpose()?;
    let mut options = DirectoryOptions::new(directory.path);
    options.role = role;
    if let Some(value) = directory.thresholds {
        let invalid = |error| argument_error("thresholds", "a spanlog.Thresholds", &value, error);
        options.thresholds = Some(value.extract::<PyThresholds>().map_err(invalid)?.into());
    }
    Ok(options)
}

/// An option of a cursor that is a duration: seconds, a timedelta or text.
pub struct DurationOption(pub Duration);

impl Argument<'_, '_> for DurationOption {
    fn convert(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(Self(match value.extract::<&str>() {
            Ok("unlimited") => Duration::MAX,
            Ok(text) => parse_duration(text).map_err(|_| invalid_text(name, text, "72h"))?,
            Err(_) => duration(name, f64::convert(name, value)?)?,
        }))
    }
}

/// An option of a cursor that is a size: bytes or text.
pub struct SizeOption(pub u64);

impl Argument<'_, '_> for SizeOption {
    fn convert(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(Self(match value.extract::<&str>() {
            Ok("unlimited") => u64::MAX,
            Ok(text) => parse_size_bytes(text).map_err(|_| invalid_text(name, text, "1GiB"))?,
            Err(_) => u64::convert(name, value)?,
        }))
    }
}

fn invalid_text(name: &str, text: &str, example: &str) -> PyErr {
    let message = format!("{name} is {text:?}: it must be a number, or text such as {example:?}");
    into_exception(Error::new(ErrorKind::Invalid, message))
}

/// Parses the name of a choice.
pub fn parse_choice<T: FromStr<Err = spanlog::Error>>(text: &str) -> PyResult<T> {
    text.parse().map_err(into_exception)
}

/// Sets options to the values of keyword arguments. None is not given. `list` contains
/// the options that `function` has.
pub fn set_options(
    function: &str,
    list: &[OptionInfo],
    keywords: Option<&Bound<'_, PyDict>>,
    mut set: impl FnMut(&str, &str) -> spanlog::Result<()>,
) -> PyResult<()> {
    for (name, value) in keywords.into_iter().flatten() {
        let name: PyBackedStr = name.extract()?;
        let Some(option) = list.iter().find(|option| option.name == &*name) else {
            if name == "shared" {
                // The error of the core says what can be shared.
                set(&name, "true").map_err(into_exception)?;
            }
            let text = format!("{function}() got an unexpected keyword argument {:?}", &*name);
            return Err(PyTypeError::new_err(text));
        };
        if !value.is_none() {
            set(&name, &value_text(option, &value)?).map_err(into_exception)?;
        }
    }
    Ok(())
}

/// Converts the values of options to the keywords that would set them.
pub fn to_dict<'py>(
    py: Python<'py>,
    list: &[OptionInfo],
    mut values: BTreeMap<&str, OptionValue>,
) -> PyResult<Bound<'py, PyDict>> {
    let keywords = PyDict::new(py);
    for &OptionInfo { name, kind, .. } in list {
        match values.remove(name).expect("every option has a value") {
            OptionValue::Flag(flag) => keywords.set_item(name, flag)?,
            OptionValue::Number(number) => keywords.set_item(name, number)?,
            OptionValue::Text(text) if matches!(kind, OptionKind::Duration) => {
                // The only other text is "unlimited".
                let seconds = parse_duration(&text).map(|duration| duration.as_secs_f64());
                keywords.set_item(name, seconds.unwrap_or(f64::INFINITY))?;
            }
            OptionValue::Text(text) => keywords.set_item(name, text)?,
        }
    }
    Ok(keywords)
}

/// Returns the value of an option as text.
fn value_text(option: &OptionInfo, value: &Bound<'_, PyAny>) -> PyResult<String> {
    let name = option.name;
    if let Ok(flag) = value.cast::<PyBool>() {
        return Ok(flag.is_true().to_string());
    }
    // Text such as "72h" comes from URLs and environment variables.
    if matches!(option.kind, OptionKind::Duration) && !value.is_instance_of::<PyString>() {
        return Ok(match milliseconds(name, f64::convert(name, value)?)? {
            u64::MAX => "unlimited".to_owned(),
            ms => format!("{ms}ms"),
        });
    }
    if value.is_instance_of::<PyInt>() || value.is_instance_of::<PyString>() {
        return Ok(value.str()?.to_str()?.to_owned());
    }
    if let Ok(thresholds) = value.extract::<PyThresholds>() {
        return Ok(Thresholds::from(thresholds).to_string());
    }
    if let Some(path) = value.extract::<PathBuf>().ok().as_deref().and_then(Path::to_str) {
        return Ok(path.to_owned());
    }
    let expected = match name {
        "thresholds" => "a spanlog.Thresholds",
        _ => "a str, a whole number, True or False",
    };
    Err(argument_error(name, expected, value, PyTypeError::new_err(())))
}

/// Converts the argument `directories`.
pub fn parse_directories(
    directories: Option<&Bound<'_, PyAny>>,
) -> PyResult<Vec<DirectoryOptions>> {
    let Some(directories) = directories else { return Ok(Vec::new()) };
    if directories.is_instance_of::<PyString>() {
        return Err(PyTypeError::new_err(
            "directories is a single path: it must be a list of directories",
        ));
    }
    items("directories", "a list of directories", directories, |name, path| directory(name, path))
}
