//! The place of a group of one in a store, which exists before its database does.

use crate::{Bucket, BucketError, Descriptor, Keyring, Store, StoreError};

/// The object that allows a new database, below the folder of the series.
pub(crate) const PLACE: &str = "place";

/// The folder of a group of one, and the keys that should open it.
#[derive(Clone, Copy, Debug)]
pub struct GroupPlace<'a> {
    /// The storage.
    pub bucket: &'a dyn Bucket,
    /// The name of the folder.
    pub series: &'a str,
    /// The keys.
    pub keys: &'a Keyring,
}

impl GroupPlace<'_> {
    /// Reserves the folder for a new database with these keys.
    ///
    /// # Errors
    /// [`StoreError::WrongKey`]: the folder is reserved for other keys. Or the storage fails.
    pub async fn reserve(self) -> Result<(), StoreError> {
        let name = self.name();
        match self.bucket.create(&name, self.keys.encrypt(&name, self.series.as_bytes())?.into()).await {
            Ok(()) => Ok(()),
            Err(BucketError::Exists) if self.is_reserved().await? => Ok(()),
            Err(error) => Err(StoreError::bucket("write", &name)(error)),
        }
    }

    /// Whether the folder is reserved for a new database.
    ///
    /// # Errors
    /// As for [`reserve`](Self::reserve).
    pub async fn is_reserved(self) -> Result<bool, StoreError> {
        let name = self.name();
        match self.bucket.read(&name, None).await {
            Ok(object) => self.keys.decrypt(&name, &object).map(|_| true),
            Err(BucketError::NotFound) => Ok(false),
            Err(error) => Err(StoreError::bucket("read", &name)(error)),
        }
    }

    /// Checks that the place exists, and that the keys are bound to no other. Writes nothing.
    ///
    /// # Errors
    /// [`StoreError::NoPlace`], [`StoreError::OtherPlace`], [`StoreError::NoDescriptor`],
    /// [`StoreError::WrongKey`], or the storage fails.
    pub async fn check(self) -> Result<(), StoreError> {
        Descriptor::check_not_missing(self.bucket, self.series).await?;
        // The reservation ends after the descriptor is written, so it is read first.
        let is_reserved = self.is_reserved().await?;
        let found = Descriptor::read(self.bucket, self.series).await?;
        let Some((bound, instance)) = self.keys.binding() else {
            let exists = is_reserved || found.is_some();
            return exists.then_some(()).ok_or_else(|| StoreError::NoPlace(self.series.to_owned()));
        };
        let is_own = |found: &Descriptor| {
            found.sign(self.keys).is_some() && instance.is_none_or(|own| own == found.instance)
        };
        let why = match found {
            _ if bound != self.series => format!("not to {}/: check --cluster", self.series),
            Some(found) if is_own(&found) => return Ok(()),
            Some(_) => "but this store has another database there: check the store's URL".to_owned(),
            None if is_reserved => return Ok(()),
            None => "which this store lacks: mount the store, and check its URL".to_owned(),
        };
        Err(StoreError::OtherPlace { series: bound.to_owned(), why })
    }

    fn name(self) -> String {
        format!("{}/{PLACE}", self.series)
    }
}

impl Store {
    /// Whether a group of one may create a database here. This needs a [reservation](GroupPlace).
    ///
    /// # Errors
    /// The storage fails.
    pub async fn allows_new_database(&self) -> Result<bool, StoreError> {
        let place =
            GroupPlace { bucket: self.bucket(), series: &self.descriptor().series, keys: self.keys() };
        place.is_reserved().await
    }

    /// Ends the reservation, so that no empty database follows the present one, whatever the store loses.
    ///
    /// # Errors
    /// The storage fails, or denies the deletion.
    pub async fn end_reservation(&self) -> Result<(), StoreError> {
        self.delete(PLACE).await
    }
}
