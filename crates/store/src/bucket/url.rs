//! The address of a store.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use url::Url;

use super::Bucket;
use super::object_bucket::{ObjectBucket, S3Location};
use crate::StoreError;

/// The address of a store: `file:///PATH`, or `s3://BUCKET/PREFIX?region=REGION&endpoint=URL`. An absolute
/// path means the same as `file://` with this path.
///
/// The credentials for S3 are not a part of the address. They come from the variables `AWS_ACCESS_KEY_ID` and
/// `AWS_SECRET_ACCESS_KEY`, or from the role of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreUrl {
    text: String,
    location: Location,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Directory(PathBuf),
    S3(S3Location),
}

/// A text is not the address of a store. The message says what is allowed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidStoreUrl(&'static str);

const FORMS: InvalidStoreUrl = InvalidStoreUrl("use file:///PATH or s3://BUCKET/PREFIX");

impl FromStr for StoreUrl {
    type Err = InvalidStoreUrl;

    fn from_str(text: &str) -> Result<Self, InvalidStoreUrl> {
        if text.starts_with('/') {
            return Ok(Self { text: text.to_owned(), location: Location::Directory(text.into()) });
        }
        let url = Url::parse(text).map_err(|_| FORMS)?;
        let location = match url.scheme() {
            _ if url.fragment().is_some() => return Err(FORMS),
            "file" if url.query().is_none() => Location::Directory(url.to_file_path().map_err(|()| FORMS)?),
            "s3" => Location::S3(s3_location(&url)?),
            _ => return Err(FORMS),
        };
        Ok(Self { text: text.to_owned(), location })
    }
}

fn s3_location(url: &Url) -> Result<S3Location, InvalidStoreUrl> {
    if !url.username().is_empty() || url.password().is_some() {
        return Err(InvalidStoreUrl("set the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
    }
    if url.port().is_some() {
        return Err(InvalidStoreUrl(
            "name the server at the end: s3://BUCKET/PREFIX?endpoint=https://HOST:PORT",
        ));
    }
    let bucket = url.host_str().filter(|name| !name.is_empty()).ok_or(FORMS)?.to_owned();
    let prefix = object_store::path::Path::from_url_path(url.path()).map_err(|_| FORMS)?;
    let mut location = S3Location { bucket, prefix, region: None, endpoint: None };
    for (key, value) in url.query_pairs() {
        let is_server = Url::parse(&value).is_ok_and(|server| matches!(server.scheme(), "http" | "https"));
        match &*key {
            "region" => location.region = Some(value.into_owned()),
            "endpoint" if is_server => location.endpoint = Some(value.into_owned()),
            "endpoint" => return Err(InvalidStoreUrl("use endpoint=https://HOST or endpoint=http://HOST")),
            _ => return Err(InvalidStoreUrl("the options after ? are region and endpoint")),
        }
    }
    Ok(location)
}

impl StoreUrl {
    /// The directory, if the store is one.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        match &self.location {
            Location::Directory(path) => Some(path),
            Location::S3(_) => None,
        }
    }

    /// Creates a client for the storage. Sends no request, but looks at a directory, so it may block.
    ///
    /// # Errors
    /// [`StoreError::Unusable`]: the directory does not exist, or the settings for S3 are wrong. A missing
    /// directory is not created, because it may be a file system that is not mounted.
    pub fn bucket(&self) -> Result<Arc<dyn Bucket>, StoreError> {
        let unusable = |why: String| StoreError::Unusable { url: self.text.clone(), why };
        let bucket = match &self.location {
            Location::Directory(path) if !path.is_dir() => {
                return Err(unusable("the directory does not exist: create or mount it".to_owned()));
            }
            Location::Directory(path) => ObjectBucket::directory(path),
            Location::S3(location) => ObjectBucket::s3(location),
        };
        Ok(Arc::new(bucket.map_err(|error| unusable(error.to_string()))?))
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_or_a_bucket() {
        let parse = |text: &str| text.parse::<StoreUrl>();
        assert_eq!(parse("file:///mnt/a%20b").unwrap().directory(), Some(Path::new("/mnt/a b")));
        assert_eq!(parse("/mnt/a").unwrap().directory(), Some(Path::new("/mnt/a")));
        let s3 = parse("s3://b/x/y/?region=r&endpoint=http://127.0.0.1:9000").unwrap();
        let Location::S3(s3) = s3.location else { panic!() };
        assert_eq!((s3.bucket.as_str(), s3.prefix.as_ref(), s3.region.as_deref()), ("b", "x/y", Some("r")));
        for wrong in
            ["", "mnt", "file://mnt/a", "gs://b", "s3://", "s3://k:s@b", "s3://h:9000/b", "s3://b?endpoint=h"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
