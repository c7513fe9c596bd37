//! Checks the index files against the log: every entry against its record, every link, slot and
//! header, and every key of the records that the index covers.
//!
//! Entries are in log order. Each file is therefore read once while the log is read.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{Access, is_out_of_resources};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::is_unreadable;
use spanlog_engine::files::segment::{Budget, is_filler};
use spanlog_engine::index::checkpoint::decode_catalogue;
use spanlog_engine::index::key_index::{
    Catalogue, FileScan, INDEX_HEADER_BYTES, IndexFile, KeyEntry, KeyIndexStorage, Summary,
    hash_record, index_files, index_name, missing_moved_files,
};
use spanlog_engine::record::MessageView;
use spanlog_engine::recovery::Survey;

use crate::finding::{Finding, FindingKind};
use crate::verify::report::Report;

const WRONG_RECORD: &str = "the entry does not point to a record with its key";
const OUT_OF_ORDER: &str = "the entry is not in log order";
const WRONG_TIME: &str = "the time of the entry does not match its record";
const BROKEN_LINK: &str = "the entry does not point to the previous one in its chain";
const MISSING_ENTRY: &str = "a key of a record has no entry";
const UNUSED_FILE: &str = "the index file is not used";
const MISSING_FILE: &str = "the index file is missing or has an unexpected length";
const BAD_HEADER: &str =
    "the header does not match the entries, or the file overlaps the previous one";

/// Checks all index files while the log is read.
#[derive(Debug)]
pub(super) struct KeyAudit {
    storage: KeyIndexStorage,
    /// The remaining files, oldest first.
    files: VecDeque<Summary>,
    /// See [`Catalogue::moved`].
    moved: BTreeMap<u64, u64>,
    scan: Option<FileScan>,
    /// Every key of the records in this range needs an entry.
    covered: Range<u64>,
    /// RocketMQ wrote the files. Each covers the records between its first and last entry.
    is_foreign: bool,
    /// Faults mean that the index is corrupt. After a crash, RocketMQ's files may have harmless
    /// ones.
    is_reliable: bool,
    /// The hashes of the current record, each with true if it has an entry.
    expected: Vec<(u32, bool)>,
    hashes: Vec<u32>,
}

impl KeyAudit {
    /// Finds the index files of the store: those that its catalogue lists, or those of RocketMQ.
    pub(super) fn begin(survey: &Survey, report: &mut Report) -> Result<Self> {
        let storage = KeyIndexStorage {
            disk: Arc::clone(&survey.disk),
            budget: Budget::new(2),
            dir: survey.keys_dir(),
            directories: Some(Arc::clone(&survey.directories)),
            shape: survey.shape(None)?,
            access: Access::Read,
        };
        let path = survey.catalogue_path();
        let found = match survey.disk.read(&path) {
            // The check of the small files reports it.
            Err(_) if is_unreadable(survey.disk.as_ref(), &path) => None,
            found => found?,
        };
        let is_foreign = found.is_none() && survey.watermarks.is_none();
        let mut audit = Self {
            storage,
            files: VecDeque::new(),
            moved: BTreeMap::new(),
            scan: None,
            covered: 0..0,
            is_foreign,
            is_reliable: report.is_closed || !is_foreign,
            expected: Vec::new(),
            hashes: Vec::new(),
        };
        match found.map(|bytes| decode_catalogue(&bytes)) {
            Some(Some(catalogue)) => {
                if let Some(table) = &survey.offset_table
                    && table.last.is_some()
                    && catalogue.position <= table.position
                {
                    audit.list_catalogued(&catalogue, report)?;
                }
            }
            Some(None) => {
                let text = "the catalogue of the key index is corrupt";
                report.add(Finding::new(FindingKind::KeyFile, path, text));
            }
            None if is_foreign => audit.list_foreign(report)?,
            None => {}
        }
        Ok(audit)
    }

    fn list_catalogued(&mut self, catalogue: &Catalogue, report: &mut Report) -> Result<()> {
        self.storage.shape = catalogue.shape;
        self.covered = 0..catalogue.position.get();
        let found = index_files(self.storage.disk.as_ref(), &self.storage.dir)?;
        let last = catalogue.files.last().map(|file| file.number);
        self.moved.clone_from(&catalogue.moved);
        let missing = missing_moved_files(&self.storage, catalogue);
        for &summary in &catalogue.files {
            let exists = if self.moved.contains_key(&summary.number) {
                !missing.contains(&summary.number)
            } else {
                found.contains(&(summary.number, catalogue.shape.file_len()))
            };
            let is_expired = summary.end < report.start() && Some(summary.number) != last;
            if exists {
                self.files.push_back(summary);
            } else if !is_expired {
                self.fail(summary, MISSING_FILE, report);
            }
        }
        for (number, len) in found {
            if report.is_closed && catalogue.files.iter().all(|summary| summary.number != number) {
                report.add(self.unused(number, len));
            }
        }
        Ok(())
    }

    fn list_foreign(&mut self, report: &mut Report) -> Result<()> {
        let mut end = Position::ZERO;
        for (number, len) in index_files(self.storage.disk.as_ref(), &self.storage.dir)? {
            if len != self.storage.shape.file_len() {
                report.add(self.unused(number, len));
                continue;
            }
            let file = IndexFile::existing(&self.storage, Summary::empty(number), true);
            match file.read_summary()? {
                Some(summary) if summary.count == 1 => {}
                Some(summary) if summary.begin >= end => {
                    end = summary.end;
                    self.files.push_back(summary);
                }
                _ => {
                    let finding = self.file_finding(number, BAD_HEADER);
                    report.add(finding.with_bytes(0..INDEX_HEADER_BYTES));
                }
            }
        }
        Ok(())
    }

    /// Returns the file that `summary` describes, unless its directory was removed.
    fn file(&self, summary: Summary) -> Option<IndexFile> {
        IndexFile::full(&self.storage, summary, self.moved.get(&summary.number).copied())
    }

    /// Returns a finding about some bytes of an index file.
    fn finding(&self, number: u64, bytes: Range<u64>, text: &str) -> Finding {
        let path = match self.file(Summary::empty(number)) {
            Some(file) => file.path().to_owned(),
            None => self.storage.dir.join(index_name(number)),
        };
        Finding::new(FindingKind::Key, path, text).with_bytes(bytes).damage_if(self.is_reliable)
    }

    /// Returns a finding about a whole index file.
    fn file_finding(&self, number: u64, text: &str) -> Finding {
        Finding { kind: FindingKind::KeyFile, ..self.finding(number, 0..0, text) }
    }

    /// Returns a finding about a file that is never read. This is harmless.
    fn unused(&self, number: u64, len: u64) -> Finding {
        let finding = self.finding(number, 0..len, UNUSED_FILE).damage_if(false);
        Finding { kind: FindingKind::Leftover, ..finding }
    }

    /// Reports a file that cannot be used, and skips it. A missing file is reported only if the
    /// store is closed, because retention deletes files of an open store.
    fn fail(&mut self, summary: Summary, text: &str, report: &mut Report) {
        self.covered.start = self.covered.start.max(summary.end.get() + 1);
        if report.is_closed || text != MISSING_FILE {
            report.add(self.file_finding(summary.number, text));
        }
    }

    /// Returns `error` if this process lacks resources. Otherwise the file is defective.
    fn fail_to_read(&mut self, summary: Summary, error: Error, report: &mut Report) -> Result<()> {
        if is_out_of_resources(&error) {
            return Err(error);
        }
        self.fail(summary, "the index file cannot be read", report);
        Ok(())
    }

    /// Checks the entries of the next record of the log.
    ///
    /// # Errors
    /// Any error means that this process lacks resources. The audit is then incomplete and must be
    /// discarded.
    pub(super) fn record(&mut self, view: &MessageView<'_>, report: &mut Report) -> Result<()> {
        if self.scan.is_none() && self.files.is_empty() && self.covered.is_empty() {
            return Ok(());
        }
        let position = view.position().get();
        self.hashes.clear();
        hash_record(view, &mut self.hashes);
        self.expected.clear();
        self.expected.extend(self.hashes.iter().map(|&hash| (hash, false)));
        // Lost records keep their entries, which lookups pass over.
        let is_lost = is_filler(view);
        let last = if is_lost { position + u64::from(view.size()) - 1 } else { position };
        while let Some(entry) = self.next_up_to(last, report)? {
            if entry.position < position {
                self.check_unmatched(&entry, u64::MAX, report);
            } else if !is_lost {
                self.compare(&entry, view.store_ms(), report);
            }
        }
        let has_tag = self.is_foreign && view.tags().is_some();
        // The entry for the tags comes last. RocketMQ before 5.4 does not write it.
        let required = self.expected.len() - usize::from(has_tag && !self.expected.is_empty());
        let is_missing = self.expected[..required].iter().any(|(_, is_found)| !is_found);
        if is_missing && self.covered.contains(&position) {
            report.extend(self.missing_entry());
        }
        Ok(())
    }

    /// Returns the finding about a missing entry, with the offset where it was expected.
    fn missing_entry(&self) -> Finding {
        let (number, at) = if let Some(scan) = &self.scan {
            (scan.summary().number, scan.next_offset())
        } else if let Some(first) = self.files.front() {
            (first.number, self.storage.shape.entry_at(1))
        } else {
            return Finding::new(FindingKind::KeyFile, &self.storage.dir, MISSING_ENTRY);
        };
        self.finding(number, at..at, MISSING_ENTRY)
    }

    /// Compares an entry with the record that it points to.
    fn compare(&mut self, entry: &KeyEntry, store_ms: i64, report: &mut Report) {
        let Some(scan) = &mut self.scan else { return };
        let number = scan.summary().number;
        let bytes = scan.bytes_of(entry);
        let has_record_time = scan.check_time(entry, store_ms);
        let mut has_key = false;
        for (_, is_found) in self.expected.iter_mut().filter(|(hash, _)| *hash == entry.hash) {
            *is_found = true;
            has_key = true;
        }
        if !has_key {
            report.extend(self.finding(number, bytes, WRONG_RECORD));
        } else if !has_record_time {
            report.extend(self.finding(number, bytes, WRONG_TIME));
        }
    }

    /// Checks an entry whose record was not found. It is valid if the record may be unreadable or
    /// deleted, or if it is newer than `end`, the end of the log.
    fn check_unmatched(&self, entry: &KeyEntry, end: u64, report: &mut Report) {
        let position = Position::new(entry.position);
        let is_unavailable = position < report.start() || report.is_unreadable(position);
        let is_newer = !report.is_closed && entry.position >= end;
        if !is_unavailable
            && !is_newer
            && let Some(scan) = &self.scan
        {
            let number = scan.summary().number;
            let bytes = scan.bytes_of(entry);
            report.extend(self.finding(number, bytes, WRONG_RECORD));
        }
    }

    /// Returns the next entry if it points to `position` or before. Reports misplaced entries and
    /// broken links.
    fn next_up_to(&mut self, position: u64, report: &mut Report) -> Result<Option<KeyEntry>> {
        loop {
            self.open_next(report)?;
            let Some(scan) = &mut self.scan else { return Ok(None) };
            let summary = scan.summary();
            let (entry, is_misplaced) = match scan.peek() {
                Ok(peek) => peek,
                Err(error) => {
                    self.scan = None;
                    self.fail_to_read(summary, error, report)?;
                    continue;
                }
            };
            if entry.position > position && !is_misplaced {
                return Ok(None);
            }
            let is_linked = scan.advance(&entry);
            let bytes = scan.bytes_of(&entry);
            if !is_linked {
                report.extend(self.finding(summary.number, bytes.clone(), BROKEN_LINK));
            }
            if !is_misplaced {
                return Ok(Some(entry));
            }
            report.extend(self.finding(summary.number, bytes, OUT_OF_ORDER));
        }
    }

    /// Opens the next file if all entries of the current one were read.
    fn open_next(&mut self, report: &mut Report) -> Result<()> {
        if let Some(scan) = self.scan.take_if(|scan| scan.is_finished()) {
            self.close(&scan, report)?;
        }
        while self.scan.is_none() {
            let Some(known) = self.files.pop_front() else { return Ok(()) };
            // The check of the directories reports one that is offline.
            let Some(file) = self.file(known).filter(|file| !file.is_offline()) else {
                self.covered.start = self.covered.start.max(known.end.get() + 1);
                continue;
            };
            match FileScan::new(file) {
                // A full disk may have left it without entries.
                Ok(scan) if scan.is_finished() => self.close(&scan, report)?,
                Ok(scan) => {
                    if self.is_foreign {
                        self.covered = known.begin.get() + 1..known.end.get();
                    }
                    self.scan = Some(scan);
                }
                Err(error) if error.kind() == ErrorKind::Offline => {
                    self.fail(known, MISSING_FILE, report);
                }
                Err(error) => self.fail_to_read(known, error, report)?,
            }
        }
        Ok(())
    }

    /// Checks the slots and the header of a file after its last entry.
    fn close(&mut self, scan: &FileScan, report: &mut Report) -> Result<()> {
        assert!(scan.is_finished(), "slots are checked against all entries");
        let is_last = self.files.is_empty();
        let number = scan.summary().number;
        let is_closed = report.is_closed || !is_last;
        let checked = scan.check(is_closed, &mut |bytes, text| {
            report.extend(self.finding(number, bytes, text));
        });
        checked.or_else(|error| self.fail_to_read(scan.summary(), error, report))
    }

    /// Checks the remaining entries. `end` is the end of the log.
    ///
    /// # Errors
    /// As [`KeyAudit::record`].
    pub(super) fn finish(&mut self, end: Position, report: &mut Report) -> Result<()> {
        while let Some(entry) = self.next_up_to(u64::MAX, report)? {
            self.check_unmatched(&entry, end.get(), report);
        }
        Ok(())
    }
}
