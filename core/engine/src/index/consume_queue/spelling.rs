//! Topics on case-insensitive file systems, such as the default one of macOS. The queues of `a` and
//! `A` would overwrite each other there, so only the first spelling of a topic is accepted.

use std::path::Path;

use crate::disk::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::queues::Queues;
use crate::index::consume_queue::table::QueueRef;

impl Queues {
    /// Enables [`Queues::claim`] if the file system of the store's `root` is case-insensitive.
    pub(crate) fn detect_case(&mut self, disk: &dyn Disk, root: &Path) -> Result<()> {
        let Some(upper) = disk.stat(&root.join("LOCK"))? else { return Ok(()) };
        let Some(lower) = disk.stat(&root.join("lock"))? else { return Ok(()) };
        if lower.inode != upper.inode {
            return Ok(());
        }
        self.is_case_sensitive = false;
        for topic in self.directories(&self.dir)? {
            self.claim(&topic)?;
        }
        Ok(())
    }

    /// Reserves the directory of a topic for this spelling.
    ///
    /// # Errors
    /// `Invalid` if it belongs to another spelling.
    pub fn claim(&self, topic: &str) -> Result<()> {
        if self.is_case_sensitive {
            return Ok(());
        }
        let spellings = &mut self.table.lock().spellings;
        let first = spellings.entry(topic.to_lowercase()).or_insert_with(|| topic.to_owned());
        if first == topic {
            return Ok(());
        }
        let text = format!("topics {first:?} and {topic:?} require a case-sensitive file system");
        Err(Error::new(ErrorKind::Invalid, text).at(&self.dir))
    }

    /// Calls [`Queues::claim`] for the topics of all queues.
    pub(crate) fn claim_all(&self) -> Result<()> {
        self.all().iter().try_for_each(|queue| self.claim(queue.topic()))
    }

    /// Returns the queue. If it does not exist, calls [`Queues::claim`] and creates it.
    #[cold]
    pub fn find_or_claim(&self, topic: &str, id: u32) -> Result<QueueRef<'_>> {
        if let Some(queue) = self.find(topic, id) {
            return Ok(queue);
        }
        self.claim(topic)?;
        Ok(self.find_or_create(topic, id))
    }
}
