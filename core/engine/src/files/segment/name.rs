//! Segment file names: the first byte's position as 20 decimal digits (`FORMAT.md`, section 2).

use std::path::{Path, PathBuf};

use crate::base::offsets::Position;

/// Length of a name: the number of digits of the largest 64-bit integer.
const NAME_DIGITS: usize = 20;

/// Largest position in a name: RocketMQ parses names as signed 64-bit integers.
const MAX_POSITION: u64 = i64::MAX.unsigned_abs();

/// The extension of a segment file that was moved, while its old file may still exist.
const MOVING: &str = "moving";

/// The extensions of the files in `.spanlog/saved`.
const SAVED_KINDS: [&str; 3] = ["records", "bytes", "journal"];

/// Returns true if `path` has the extension of a segment that is being moved.
pub(crate) fn is_moving(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == MOVING)
}

/// Returns the two paths that the segment at `base` can have in `dir`, in the order in which a move
/// uses them.
pub(crate) fn segment_paths(dir: &Path, base: Position) -> [PathBuf; 2] {
    let plain = dir.join(segment_name(base));
    [plain.with_extension(MOVING), plain]
}

/// Like [`parse_segment_name`], but also accepts the name of a segment that is being moved.
#[must_use]
pub fn parse_segment_file(name: &str) -> Option<Position> {
    let plain = name.strip_suffix(MOVING).and_then(|name| name.strip_suffix('.'));
    parse_segment_name(plain.unwrap_or(name))
}

/// Returns the name of the segment file whose first byte has the position `base`.
///
/// # Panics
/// If `base` does not fit into a signed 64-bit integer.
#[must_use]
pub fn segment_name(base: Position) -> String {
    assert!(
        base.get() <= MAX_POSITION,
        "position {base} does not fit into a signed 64-bit integer"
    );
    format!("{:0NAME_DIGITS$}", base.get())
}

/// Returns the position that a segment file name contains, or `None` unless the name is exactly 20
/// ASCII digits and the position is at most [`Position::MAX_STORED`]. Files with other names are
/// not segments: they are neither opened nor removed.
#[must_use]
pub fn parse_segment_name(name: &str) -> Option<Position> {
    if name.len() != NAME_DIGITS || !name.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    name.parse().ok().map(Position::new).filter(|&base| base <= Position::MAX_STORED)
}

/// Returns the position in the name of a saved file, `POSITION-N.KIND`, or of a segment file that
/// was set aside, `POSITION` or `POSITION.N`.
pub(crate) fn parse_saved_name(name: &str) -> Option<Position> {
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let (stem, extension) = name.split_once('.').unwrap_or((name, "0"));
    match stem.split_once('-') {
        Some((position, number)) if is_number(number) && SAVED_KINDS.contains(&extension) => {
            parse_segment_name(position)
        }
        None if is_number(extension) || extension == MOVING => parse_segment_name(stem),
        _ => None,
    }
}

/// How much of its segment a mirror has. The extension of its name says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorKind {
    /// All durable bytes of a segment after which nothing is durable.
    Partial,
    /// The whole segment.
    Complete,
    /// Likewise, but it is computed from a parity and has no file of its own.
    Computed,
}

impl MirrorKind {
    fn extension(self) -> &'static str {
        match self {
            Self::Partial => "part",
            Self::Complete => "mirror",
            Self::Computed => "member",
        }
    }

    /// Returns the kind of the file at `path`, if it is a mirror.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let extension = path.extension()?;
        let kinds = [Self::Partial, Self::Complete, Self::Computed];
        kinds.into_iter().find(|kind| extension == kind.extension())
    }

    /// Returns the path of such a mirror of the segment at `base`.
    pub(crate) fn path(self, folder: &Path, base: Position) -> PathBuf {
        folder.join(segment_name(base)).with_extension(self.extension())
    }
}

/// Returns the base in the name of a mirror.
pub(crate) fn parse_mirror_name(name: &str) -> Option<Position> {
    MirrorKind::of(Path::new(name)).filter(|kind| *kind != MirrorKind::Computed)?;
    parse_segment_name(name.rsplit_once('.')?.0)
}

/// Returns the path of the parity for a mirror that one yields, and otherwise `path`.
pub(crate) fn stored_path(path: &Path) -> &Path {
    match path.parent() {
        Some(parity) if MirrorKind::of(path) == Some(MirrorKind::Computed) => parity,
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_names_round_trip() {
        let rows = [
            (0, "00000000000000000000"),
            (4096, "00000000000000004096"),
            (1 << 30, "00000000001073741824"),
            (Position::MAX_STORED.get(), "08070450532247928831"),
        ];
        for (base, name) in rows {
            assert_eq!(segment_name(Position::new(base)), name);
            assert_eq!(parse_segment_name(name), Some(Position::new(base)), "{name}");
        }
    }

    #[test]
    fn other_file_names_are_rejected() {
        let rows = [
            "",
            "0",
            "0000000000000000000",
            "000000000000000000000",
            "00000000000000000000.tmp",
            "+0000000000000000001",
            "-0000000000000000001",
            " 0000000000000000001",
            "0000000000000000000a",
            "08070450532247928832",
            "09223372036854775808",
            "18446744073709551615",
            "99999999999999999999",
            "lost+found",
            ".nfs0001230000000000",
            "\u{0661}\u{0661}\u{0661}\u{0661}\u{0661}\u{0661}\u{0661}\u{0661}\u{0661}\u{0661}",
        ];
        for name in rows {
            assert_eq!(parse_segment_name(name), None, "{name:?}");
        }
    }

    #[test]
    #[should_panic(expected = "does not fit into a signed 64-bit integer")]
    fn position_over_i64_max_panics() {
        let _ = segment_name(Position::new(u64::MAX));
    }
}
