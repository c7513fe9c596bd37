//! Status codes.

use std::ffi::{CStr, c_char};

use spanlog_core::ErrorKind;

/// Result of a call: 0 for success, a positive number for another expected result, a negative
/// number for an error. Later releases can add codes but never change the meaning of an existing
/// one, so handle an unknown negative number like any other error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum spanlog_status {
    /// Success.
    Ok = 0,
    /// There is no message, or no further element.
    End = 1,
    /// The timeout elapsed.
    Timeout = 2,
    /// An argument or option is invalid. Nothing was changed.
    Invalid = -1,
    /// The message exceeds a size limit; nothing was written. Split the message or raise the limit.
    TooLarge = -2,
    /// No space is left on the disks or in the queue, or a resource limit was reached. Free or add
    /// space, then retry.
    Full = -3,
    /// The data was deleted by retention, or dropped because a queue was full. Continue reading at
    /// spanlog_error_limit().
    Gone = -4,
    /// The data is in a directory that is offline, for example on a disk that is not mounted.
    /// spanlog_error_range() returns the range of the log.
    Offline = -5,
    /// The directory belongs to another store.
    Foreign = -6,
    /// The store is already open, in another process or by another handle in this one.
    Locked = -7,
    /// The files were written by a newer version of spanlog.
    Version = -8,
    /// Stored data is corrupt. spanlog_error_path() and spanlog_error_offset() return the location.
    Corrupt = -9,
    /// An operating system call failed and changed nothing. spanlog_error_errno() returns its error
    /// number.
    Io = -10,
    /// An earlier flush failed, so durability can no longer be guaranteed. Close and reopen the
    /// store.
    Poisoned = -11,
    /// The handle is closed.
    Closed = -12,
    /// The store is not the leader of its group; nothing was written. Append at the leader.
    NotLeader = -13,
    /// Too few followers acknowledged an append in time. Its records are in the local log, and may
    /// or may not survive a change of the leader.
    Unreplicated = -14,
    /// The owner of a shared store did not answer in time, for example because it is
    /// suspended. The call may or may not take effect. The handle remains usable.
    Unresponsive = -15,
    /// The delivery of a message has ended, and another consumer may have the message now. Nothing
    /// was changed. Stop processing it.
    LeaseLost = -16,
    /// A bug in spanlog interrupted the call. If the call was changing a store, further changes
    /// fail with SPANLOG_STATUS_POISONED.
    Internal = -99,
}

use spanlog_status as Status;

/// For calls that have no result other than success.
impl From<()> for Status {
    fn from((): ()) -> Self {
        Self::Ok
    }
}

impl Status {
    const ALL: [Self; 20] = [
        Self::Ok,
        Self::End,
        Self::Timeout,
        Self::Invalid,
        Self::TooLarge,
        Self::Full,
        Self::Gone,
        Self::Offline,
        Self::Foreign,
        Self::Locked,
        Self::Version,
        Self::Corrupt,
        Self::Io,
        Self::Poisoned,
        Self::Closed,
        Self::NotLeader,
        Self::Unreplicated,
        Self::Unresponsive,
        Self::LeaseLost,
        Self::Internal,
    ];

    pub(crate) fn of(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Invalid => Self::Invalid,
            ErrorKind::TooLarge => Self::TooLarge,
            ErrorKind::Full => Self::Full,
            ErrorKind::Gone => Self::Gone,
            ErrorKind::Offline => Self::Offline,
            ErrorKind::Foreign => Self::Foreign,
            ErrorKind::Locked => Self::Locked,
            ErrorKind::Version => Self::Version,
            ErrorKind::Corrupt => Self::Corrupt,
            ErrorKind::Io => Self::Io,
            ErrorKind::Poisoned => Self::Poisoned,
            ErrorKind::Closed => Self::Closed,
            ErrorKind::NotLeader => Self::NotLeader,
            ErrorKind::Unreplicated => Self::Unreplicated,
            ErrorKind::Unresponsive => Self::Unresponsive,
            ErrorKind::LeaseLost => Self::LeaseLost,
            // A kind that is missing here. The test below finds it.
            _ => Self::Internal,
        }
    }

    /// Returns true if the same call can succeed later without a change by the caller.
    pub(crate) fn is_retriable(self) -> bool {
        matches!(self, Self::Full | Self::Locked | Self::Offline)
    }

    /// Returns true if the handle can no longer be used.
    pub(crate) fn is_fatal(self) -> bool {
        matches!(self, Self::Poisoned | Self::Closed | Self::Version | Self::Internal)
    }

    fn name(self) -> &'static CStr {
        match self {
            Self::Ok => c"ok",
            Self::End => c"end",
            Self::Timeout => c"timeout",
            Self::Invalid => c"invalid",
            Self::TooLarge => c"too_large",
            Self::Full => c"full",
            Self::Gone => c"gone",
            Self::Offline => c"offline",
            Self::Foreign => c"foreign",
            Self::Locked => c"locked",
            Self::Version => c"version",
            Self::Corrupt => c"corrupt",
            Self::Io => c"io",
            Self::Poisoned => c"poisoned",
            Self::Closed => c"closed",
            Self::NotLeader => c"not_leader",
            Self::Unreplicated => c"unreplicated",
            Self::Unresponsive => c"unresponsive",
            Self::LeaseLost => c"lease_lost",
            Self::Internal => c"internal",
        }
    }
}

/// Returns the name of a status, such as "full", or "unknown". The string is static.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_status_name(status: i32) -> *const c_char {
    let known = Status::ALL.into_iter().find(|known| *known as i32 == status);
    known.map_or(c"unknown", Status::name).as_ptr()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KINDS: [ErrorKind; 16] = [
        ErrorKind::Invalid,
        ErrorKind::TooLarge,
        ErrorKind::Full,
        ErrorKind::Gone,
        ErrorKind::Offline,
        ErrorKind::Foreign,
        ErrorKind::Locked,
        ErrorKind::Version,
        ErrorKind::Corrupt,
        ErrorKind::Io,
        ErrorKind::Poisoned,
        ErrorKind::Closed,
        ErrorKind::NotLeader,
        ErrorKind::Unreplicated,
        ErrorKind::Unresponsive,
        ErrorKind::LeaseLost,
    ];

    #[test]
    fn each_error_kind_has_its_own_status_and_name() {
        for (at, kind) in KINDS.into_iter().enumerate() {
            let status = Status::of(kind);
            assert_eq!(status as i32, -1 - i32::try_from(at).unwrap(), "{kind}");
            assert_eq!(status.name().to_str().unwrap(), kind.name());
        }
    }

    #[test]
    fn unknown_numbers_have_the_name_unknown() {
        // SAFETY: the string is static and ends with NUL.
        let name = |status| unsafe { CStr::from_ptr(spanlog_status_name(status)) };
        assert_eq!(name(-3), c"full");
        for unknown in [4, -98, i32::MIN, i32::MAX] {
            assert_eq!(name(unknown), c"unknown");
        }
    }
}
