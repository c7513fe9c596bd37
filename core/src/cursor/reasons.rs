//! [`Reasons`]: why the jobs of a queue have failed, until their dead letters are written.
//!
//! In an outage, very many jobs fail with the same long text, apart from an id or a time. So a few
//! reasons become *samples*, and the others are stored as their differences from one of them.

use std::collections::BTreeMap;

/// Maximum number of samples of a queue.
pub const MAX_SAMPLES: usize = 8;

/// A shorter reason takes little more room than a reference to a sample.
const MIN_SAMPLE_BYTES: usize = 8;

/// If the differences of a queue are longer together, each one is saved in its short form.
const MAX_SAVED_BYTES: usize = 64 << 10;

/// Maximum length of that form.
const SHORT_BYTES: usize = 64;

/// Takes the place of text that was not saved.
const OMITTED: &str = "...";

/// The start of a sample, a text, and the end of the sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason {
    /// The number of the sample, if there is one.
    pub sample: Option<u8>,
    /// Lengths of its start and its end, in bytes.
    pub prefix: u16,
    pub suffix: u16,
    pub text: Box<str>,
}

impl Reason {
    /// Returns a reason that needs no sample.
    pub fn plain(text: &str) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// Returns `text` as its difference from a sample.
    fn between(text: &str, number: usize, sample: &str) -> Self {
        let prefix = common_bytes(text.chars(), sample.chars());
        let suffix = common_bytes(text[prefix..].chars().rev(), sample[prefix..].chars().rev());
        let text = text[prefix..text.len() - suffix].into();
        Self { sample: Some(number as u8), prefix: prefix as u16, suffix: suffix as u16, text }
    }

    /// Omits the middle of a long text.
    #[must_use]
    pub fn shortened(&self) -> Self {
        let text = &*self.text;
        if text.len() <= SHORT_BYTES {
            return self.clone();
        }
        let kept = (SHORT_BYTES - OMITTED.len()) / 2;
        let start = (0..=kept).rev().find_map(|len| text.get(..len)).unwrap_or_default();
        let end = (text.len() - kept..).find_map(|at| text.get(at..)).unwrap_or_default();
        Self { text: format!("{start}{OMITTED}{end}").into(), ..*self }
    }

    /// Returns what is true of both reasons, if anything is.
    pub fn common(&self, other: &Self) -> Option<Self> {
        if self == other {
            return Some(self.clone());
        }
        if self.sample.is_none() || self.sample != other.sample {
            return None;
        }
        let prefix = self.prefix.min(other.prefix);
        let suffix = self.suffix.min(other.suffix);
        Some(Self { sample: self.sample, prefix, suffix, text: OMITTED.into() })
    }
}

/// Returns the length of the characters with which both sequences begin.
fn common_bytes(one: impl Iterator<Item = char>, other: impl Iterator<Item = char>) -> usize {
    one.zip(other).take_while(|(one, other)| one == other).map(|(one, _)| one.len_utf8()).sum()
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Sample {
    text: String,
    /// Number of the reasons that refer to it. It can be replaced if there is none.
    users: usize,
}

/// The reasons of a queue, by offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reasons {
    all: BTreeMap<u64, Reason>,
    /// Total length of their texts.
    bytes: usize,
    samples: Vec<Sample>,
    /// The samples have to be saved or removed.
    pub is_changed: bool,
    /// The journal has samples.
    pub is_saved: bool,
}

impl Reasons {
    #[inline]
    pub fn get(&self, offset: u64) -> Option<&Reason> {
        self.all.get(&offset)
    }

    /// Returns the whole text of a reason. Its sample may have been omitted from the journal.
    pub fn text(&self, offset: u64) -> Option<String> {
        let reason = self.all.get(&offset)?;
        let Some(number) = reason.sample else { return Some(reason.text.to_string()) };
        let sample = &self.samples[usize::from(number)].text;
        let start = sample.get(..reason.prefix.into())?;
        let end = sample.get(sample.len().checked_sub(reason.suffix.into())?..)?;
        Some(format!("{start}{}{end}", reason.text))
    }

    /// Returns true if the reasons are short enough to be saved as they are.
    pub fn are_few(&self) -> bool {
        self.bytes <= MAX_SAVED_BYTES
    }

    /// Adds the reason of an offset that has none.
    pub fn add(&mut self, offset: u64, text: &str) {
        let reason = self.compress(text);
        self.is_changed |= reason.sample.is_some() && !self.is_saved;
        self.insert(offset, reason);
    }

    fn compress(&mut self, text: &str) -> Reason {
        // A single job usually gets its letter at once.
        if self.all.is_empty() || text.len() < MIN_SAMPLE_BYTES {
            return Reason::plain(text);
        }
        let mut best = Reason::plain(text);
        for (number, sample) in self.samples.iter().enumerate() {
            let reason = Reason::between(text, number, &sample.text);
            if reason.text.len() + MIN_SAMPLE_BYTES <= best.text.len() {
                best = reason;
            }
        }
        let unused = self.samples.iter().position(|sample| sample.users == 0);
        let number = unused.unwrap_or(self.samples.len());
        if best.text.len() <= text.len() / 2 || number == MAX_SAMPLES {
            return best;
        }
        text.clone_into(&mut self.sample(number).text);
        self.is_changed = true;
        Reason::between(text, number, text)
    }

    fn sample(&mut self, number: usize) -> &mut Sample {
        assert!(number < MAX_SAMPLES, "decoding checks the number of a sample");
        if self.samples.len() <= number {
            self.samples.resize_with(number + 1, Sample::default);
        }
        &mut self.samples[number]
    }

    /// Like [`Reasons::add`], for a reason that was saved.
    pub fn insert(&mut self, offset: u64, reason: Reason) {
        if let Some(number) = reason.sample {
            self.sample(number.into()).users += 1;
        }
        self.bytes += reason.text.len();
        let old = self.all.insert(offset, reason);
        debug_assert!(old.is_none(), "the previous reason was removed");
    }

    #[inline]
    pub fn remove(&mut self, offset: u64) {
        let Some(reason) = self.all.remove(&offset) else { return };
        self.bytes -= reason.text.len();
        if let Some(number) = reason.sample {
            self.sample(number.into()).users -= 1;
        }
        if self.all.is_empty() {
            self.samples = Vec::new();
            self.is_changed = self.is_saved;
        }
    }

    pub fn samples(&self) -> impl Iterator<Item = &str> {
        self.samples.iter().map(|sample| sample.text.as_str())
    }

    pub fn has_samples(&self) -> bool {
        !self.samples.is_empty()
    }

    /// Sets a sample that was saved.
    pub fn load_sample(&mut self, number: usize, text: &str) {
        text.clone_into(&mut self.sample(number).text);
        self.is_saved = true;
    }
}
