//! Reads a folder of small objects.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use serde::de::DeserializeOwned;

use crate::store::PARALLEL_REQUESTS;
use crate::{ObjectInfo, Store, StoreError};

/// A small object with its content.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Record<T> {
    /// The name below the folder of the series.
    pub(crate) name: String,
    /// When the object was created, in milliseconds since the Unix epoch, by the clock of the storage.
    pub(crate) created_ms: u64,
    pub(crate) value: T,
}

impl Store {
    /// Reads the objects in `folder` whose names pass `is_record`. Adds the errors of damaged objects to
    /// `damaged`.
    pub(super) async fn read_records<T: DeserializeOwned>(
        &self,
        folder: &str,
        is_record: fn(&str) -> bool,
        damaged: &mut Vec<StoreError>,
    ) -> Result<Vec<Record<T>>, StoreError> {
        let read = |object: ObjectInfo| async move {
            let name = format!("{folder}/{}", object.name);
            let value = self.read_json(&name).await?;
            Ok::<_, StoreError>(Record { name, created_ms: object.created_ms, value })
        };
        let (mut records, mut tried) = (Vec::new(), BTreeSet::new());
        // A boundary that is deleted after the listing has a successor, which this listing may lack.
        let mut is_outdated = true;
        while std::mem::take(&mut is_outdated) {
            let mut objects = self.list(folder, "").await?;
            objects.retain(|object| is_record(&object.name) && tried.insert(object.name.clone()));
            let mut results = stream::iter(objects).map(read).buffered(PARALLEL_REQUESTS);
            while let Some(result) = results.next().await {
                match result {
                    Ok(record) => records.push(record),
                    Err(error) if error.is_missing() => is_outdated = true,
                    Err(error) if error.is_damage() => damaged.push(error),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(records)
    }
}
