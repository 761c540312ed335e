//! The address of a store.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use derive_more::Display;
use url::Url;

use super::Bucket;
use super::hung_calls::MountedBucket;
use super::object_bucket::ObjectBucket;
use super::providers::BucketLocation;
use crate::StoreError;

/// The longest outage that a patient client waits out.
const PATIENCE: Duration = Duration::from_secs(120);

/// The address of a store:
/// - `file:///PATH`, or an absolute path,
/// - `s3://BUCKET/PREFIX?region=REGION&endpoint=URL`,
/// - `az://CONTAINER/PREFIX?account=NAME&endpoint=URL`,
/// - `gs://BUCKET/PREFIX?endpoint=URL`.
///
/// The credentials are not a part of the address. They come from the provider's usual variables (`AWS_…`,
/// `AZURE_…`, `GOOGLE_…`), from an AWS profile, or from the role of the machine.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{text}")]
pub struct StoreUrl {
    text: String,
    location: Location,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Directory(PathBuf),
    S3(BucketLocation),
    Azure(BucketLocation),
    Gcs(BucketLocation),
}

/// A text is not the address of a store. The message says what is allowed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidStoreUrl(&'static str);

const FORMS: InvalidStoreUrl =
    InvalidStoreUrl("use file:///PATH, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX");

/// The messages that differ between the kinds of object stores.
struct Provider {
    credentials: &'static str,
    options: &'static str,
}

const S3: Provider = Provider {
    credentials: "set the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    options: "the options after ? are region and endpoint",
};
const AZURE: Provider = Provider {
    credentials: "use az://CONTAINER/PREFIX?account=NAME, and set the key in AZURE_STORAGE_ACCOUNT_KEY",
    options: "the options after ? are account and endpoint",
};
const GCS: Provider = Provider {
    credentials: "name the file with the credentials in GOOGLE_APPLICATION_CREDENTIALS",
    options: "the only option after ? is endpoint",
};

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
            "s3" => Location::S3(bucket_location(&url, &S3)?),
            "az" => Location::Azure(bucket_location(&url, &AZURE)?),
            "gs" => Location::Gcs(bucket_location(&url, &GCS)?),
            _ => return Err(FORMS),
        };
        Ok(Self { text: text.to_owned(), location })
    }
}

fn bucket_location(url: &Url, provider: &Provider) -> Result<BucketLocation, InvalidStoreUrl> {
    if !url.username().is_empty() || url.password().is_some() {
        return Err(InvalidStoreUrl(provider.credentials));
    }
    if url.port().is_some() {
        return Err(InvalidStoreUrl("name the server at the end: BUCKET/PREFIX?endpoint=https://HOST:PORT"));
    }
    let bucket = url.host_str().filter(|name| !name.is_empty()).ok_or(FORMS)?.to_owned();
    let prefix = object_store::path::Path::from_url_path(url.path()).map_err(|_| FORMS)?;
    let mut location = BucketLocation { bucket, prefix, region: None, account: None, endpoint: None };
    for (key, value) in url.query_pairs() {
        let server = Url::parse(&value).ok().filter(|server| matches!(server.scheme(), "http" | "https"));
        // The status, the API and the log show the address, so the address must have no secret.
        let has_secret = |s: &Url| !s.username().is_empty() || s.password().is_some() || s.query().is_some();
        if server.as_ref().is_some_and(has_secret) {
            return Err(InvalidStoreUrl(provider.credentials));
        }
        match &*key {
            "region" if url.scheme() == "s3" => location.region = Some(value.into_owned()),
            "account" if url.scheme() == "az" => location.account = Some(value.into_owned()),
            "endpoint" if server.is_some() => location.endpoint = Some(value.into_owned()),
            "endpoint" => return Err(InvalidStoreUrl("use endpoint=https://HOST or endpoint=http://HOST")),
            _ => return Err(InvalidStoreUrl(provider.options)),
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
            Location::S3(_) | Location::Azure(_) | Location::Gcs(_) => None,
        }
    }

    /// Names of the storage of a series. Machines that share it have one in common, whichever endpoint or
    /// mount point they use. This blocks.
    #[must_use]
    pub fn storage_names(&self, series: &str) -> Vec<String> {
        match &self.location {
            Location::Directory(path) => {
                let file = path.join(series).join(crate::descriptor::DESCRIPTOR).metadata();
                let inode = file.map(|file| format!("inode {}", std::os::unix::fs::MetadataExt::ino(&file)));
                [path.components().as_path().display().to_string()].into_iter().chain(inode).collect()
            }
            Location::S3(at) | Location::Azure(at) | Location::Gcs(at) => {
                vec![format!("{}/{}", at.bucket, at.prefix)]
            }
        }
    }

    /// Creates a client for the storage. Sends no request, but looks at a directory, so it may block.
    ///
    /// # Errors
    /// [`StoreError::Unusable`]: the directory does not exist, or the settings are wrong. A missing
    /// directory is not created, because it may be a file system that is not mounted.
    pub fn bucket(&self) -> Result<Arc<dyn Bucket>, StoreError> {
        self.bucket_with(Duration::ZERO)
    }

    /// Like [`bucket`](Self::bucket), for long work that one failed request would end. Once the server has
    /// answered, the client waits out an outage of up to two minutes.
    ///
    /// # Errors
    /// Those of [`bucket`](Self::bucket).
    pub fn patient_bucket(&self) -> Result<Arc<dyn Bucket>, StoreError> {
        self.bucket_with(PATIENCE)
    }

    fn bucket_with(&self, patience: Duration) -> Result<Arc<dyn Bucket>, StoreError> {
        let unusable = |why: String| StoreError::Unusable { url: self.text.clone(), why };
        let bucket = match &self.location {
            Location::Directory(path) if !path.is_dir() => {
                return Err(unusable("the directory does not exist: create or mount it".to_owned()));
            }
            Location::Directory(path) => ObjectBucket::directory(path),
            Location::S3(location) => location.s3(patience),
            Location::Azure(location) => location.azure(patience),
            Location::Gcs(location) => location.gcs(patience),
        };
        let bucket = Arc::new(bucket.map_err(|error| unusable(error.to_string()))?);
        Ok(match self.location {
            Location::Directory(_) => Arc::new(MountedBucket { place: self.text.clone(), files: bucket }),
            _ => bucket,
        })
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
        for wrong in [
            "",
            "mnt",
            "file://mnt/a",
            "ftp://b",
            "s3://",
            "s3://k:s@b",
            "s3://h:9000/b",
            "s3://b?endpoint=h",
            "s3://b?endpoint=https://k:s@h",
            "az://c?account=a&endpoint=https://h/?sig=s",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        assert!(matches!(parse("az://c/x?account=a").unwrap().location, Location::Azure(_)));
        assert!(matches!(parse("gs://b").unwrap().location, Location::Gcs(_)));
        for wrong in ["az://c?region=r", "az://c@a.blob.core.windows.net", "gs://b?account=a"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
