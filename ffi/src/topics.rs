//! Names of topics.

use std::ffi::c_char;

use spanlog_core::Result;

use crate::error::spanlog_error;
use crate::guard::call;
use crate::input::{In, invalid};
use crate::output::Out;
use crate::status::spanlog_status;

/// A topic, or the name that it stands for.
#[repr(C)]
pub struct spanlog_name {
    /// The text, which ends with NUL.
    pub text: [c_char; 256],
}

/// Writes a text of at most 255 bytes.
fn write(out: Out<'_, spanlog_name>, text: &str) -> Result<()> {
    if text.contains('\0') {
        return Err(invalid("the name contains NUL"));
    }
    let byte = |at| text.as_bytes().get(at).map_or(0, |&byte: &u8| byte as c_char);
    out.write(spanlog_name { text: std::array::from_fn(byte) });
    Ok(())
}

/// Converts any name to a topic: "a/b.c" becomes "a%2Fb%2Ec". Different names give different
/// topics.
///
/// Errors: SPANLOG_STATUS_INVALID if the name is empty, or the topic would exceed 255 bytes.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_escape_topic(
    name: In<'_, c_char>,
    topic: Out<'_, spanlog_name>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        write(topic.required("topic")?, &spanlog_core::record::escape_topic(name.text("name")?)?)
    })
}

/// Returns the name that spanlog_escape_topic() converts to `topic`.
///
/// Errors: SPANLOG_STATUS_INVALID if there is no such name.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_unescape_topic(
    topic: In<'_, c_char>,
    name: Out<'_, spanlog_name>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        write(name.required("name")?, &spanlog_core::record::unescape_topic(topic.text("topic")?)?)
    })
}
