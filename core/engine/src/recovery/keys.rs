//! Opening the key index, and the file lengths of an existing store.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::Access;
use crate::error::Result;
use crate::files::private_dir;
use crate::index::checkpoint::decode_catalogue;
use crate::index::key_index::{Catalogue, KeyIndex, KeyIndexStorage, Shape, index_files};
use crate::options::Options;
use crate::recovery::survey::Survey;

impl Survey {
    /// Opens the key index as far as its catalogue is valid. The index step adds the rest.
    /// `is_table_valid` is true if the offset table matches a complete log, so that files derived
    /// from the log up to its position are valid.
    pub(crate) fn keys(&self, is_table_valid: bool, start: Position) -> Result<KeyIndex> {
        let access = if self.options.read_only { Access::Read } else { Access::Write };
        let path = self.catalogue_path();
        let found = self.disk.read(&path)?;
        let catalogue = found.as_deref().and_then(decode_catalogue);
        let storage = key_storage(self, catalogue.as_ref(), access)?;
        if !self.options.key_index {
            if found.is_some() && access == Access::Write {
                // Retention deletes the files that it lists.
                self.remove_catalogue()?;
            }
            return Ok(KeyIndex::none(storage));
        }
        let catalogue = catalogue.filter(|catalogue| is_table_valid && self.can_use(catalogue));
        let is_native = self.watermarks.is_some();
        let index = KeyIndex::open(storage, catalogue.as_ref(), self.clean, start, is_native)?;
        let is_stale = catalogue.is_none_or(|catalogue| !index.continues_from(&catalogue));
        if found.is_some() && is_stale && access == Access::Write {
            // Otherwise a later offset table or rebuilt index files could make it look valid again.
            self.remove_catalogue()?;
        }
        Ok(index)
    }

    /// Returns true if the catalogue has the wanted shape, and is not ahead of the offset table.
    fn can_use(&self, catalogue: &Catalogue) -> bool {
        let Some(table) = &self.offset_table else { return false };
        catalogue.shape == shape_or(&self.options, catalogue.shape)
            && catalogue.position <= table.position
    }

    fn remove_catalogue(&self) -> Result<()> {
        self.disk.remove(&self.catalogue_path())?;
        self.disk.sync_dir(&private_dir(&self.root))
    }

    /// Returns the options with the file lengths of the existing store.
    pub(crate) fn options_in_effect(&self, index: Shape) -> Options {
        let registry = self.directories.registry();
        Options {
            segment_size: registry.segment_len,
            queue_file_size: registry.queue_file_len,
            index_slots: Some(index.slots),
            index_entries: Some(index.entries),
            ..self.options.clone()
        }
    }

    /// Returns the shape of index files: from the options, else from existing files, else in
    /// proportion to the segment length. A RocketMQ broker cannot find keys in files of another
    /// shape.
    pub fn shape(&self, catalogue: Option<&Catalogue>) -> Result<Shape> {
        let found = match catalogue {
            Some(catalogue) => Some(catalogue.shape),
            None => match index_files(self.disk.as_ref(), &self.keys_dir())?.first() {
                Some(&(_, len)) => Shape::of_len(len),
                None => None,
            },
        };
        let shape = match found {
            Some(shape) => shape,
            None => Shape::for_segments(self.directories.registry().segment_len),
        };
        Ok(shape_or(&self.options, shape))
    }
}

pub(super) fn key_storage(
    survey: &Survey,
    catalogue: Option<&Catalogue>,
    access: Access,
) -> Result<KeyIndexStorage> {
    Ok(KeyIndexStorage {
        disk: Arc::clone(&survey.disk),
        budget: Arc::clone(&survey.budget),
        dir: survey.keys_dir(),
        directories: Some(Arc::clone(&survey.directories)),
        shape: survey.shape(catalogue)?,
        access,
    })
}

/// Returns `other` with the values that the options set.
fn shape_or(options: &Options, other: Shape) -> Shape {
    let slots = options.index_slots.unwrap_or(other.slots);
    Shape { slots, entries: options.index_entries.unwrap_or(other.entries) }
}
