//! The clients for Amazon's, Microsoft's and Google's protocols, with their settings and credentials.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{CredentialProvider, RetryConfig};
use trine_platform::BootClock;

use super::aws_profile::{Profile, variable};
use super::credentials::KeptCredentials;
use super::http::HyperConnector;
use super::object_bucket::ObjectBucket;

/// How often a request is repeated after a failure that may pass. The pauses add up to a few seconds.
const MAX_RETRIES: usize = 5;
/// After this time, a request is not repeated any more.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

type Built = Result<ObjectBucket, Box<dyn std::error::Error>>;

/// A place in an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BucketLocation {
    /// Azure calls this a container.
    pub(super) bucket: String,
    pub(super) prefix: Path,
    /// Only for S3. `None`: the variable `AWS_REGION`, the profile's region, or `us-east-1`.
    pub(super) region: Option<String>,
    /// Only for Azure. `None`: the variable `AZURE_STORAGE_ACCOUNT_NAME`.
    pub(super) account: Option<String>,
    /// The URL of the server. `None`: the provider's own.
    pub(super) endpoint: Option<String>,
}

impl BucketLocation {
    /// The URL comes before the variables, and these come before the profile.
    pub(super) fn s3(&self, patience: Duration) -> Built {
        let profile = Profile::chosen()?;
        let ca_file = variable("AWS_CA_BUNDLE").or_else(|| profile.get("ca_bundle"));
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(&self.bucket)
            .with_http_connector(HyperConnector::new(ca_file.as_deref(), patience)?)
            // A bucket with an object lock accepts no object without a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            // Only a single deletion says that it was denied.
            .with_disable_bulk_delete(true)
            .with_retry(retry());
        let set = |key| builder.get_config_value(&key);
        let region = self.region.clone().or(set(AmazonS3ConfigKey::Region));
        let endpoint = set(AmazonS3ConfigKey::S3Endpoint).or(set(AmazonS3ConfigKey::Endpoint));
        if let Some(region) = region.or(profile.get("region")) {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = self.endpoint.clone().or(endpoint).or(profile.get("endpoint_url")) {
            if !endpoint.parse::<hyper::Uri>().is_ok_and(|uri| uri.scheme().is_some()) {
                return Err("the endpoint is no URL: check AWS_ENDPOINT_URL, or the profile".into());
            }
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint).with_allow_http(true);
        }
        if let Some(credentials) = profile.credentials() {
            builder = builder.with_credentials(Arc::new(credentials));
        }
        let credentials = kept(builder.clone().build()?.credentials());
        Ok(ObjectBucket::below(&self.prefix, builder.with_credentials(credentials).build()?))
    }

    pub(super) fn azure(&self, patience: Duration) -> Built {
        let mut builder = MicrosoftAzureBuilder::from_env()
            .with_container_name(&self.bucket)
            .with_http_connector(HyperConnector::new(None, patience)?)
            .with_retry(retry());
        if let Some(account) = &self.account {
            builder = builder.with_account(account);
        }
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint.clone()).with_allow_http(true);
        }
        let credentials = kept(builder.clone().build()?.credentials());
        Ok(ObjectBucket::below(&self.prefix, builder.with_credentials(credentials).build()?))
    }

    pub(super) fn gcs(&self, patience: Duration) -> Built {
        let mut builder = GoogleCloudStorageBuilder::from_env()
            .with_bucket_name(&self.bucket)
            .with_http_connector(HyperConnector::new(None, patience)?)
            // Batches belong to the JSON API, and all other requests use the XML API.
            .with_disable_bulk_delete(true)
            .with_retry(retry());
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_base_url(endpoint.trim_end_matches('/'));
        }
        let credentials = kept(builder.clone().build()?.credentials());
        Ok(ObjectBucket::below(&self.prefix, builder.with_credentials(credentials).build()?))
    }
}

/// Only a finished client shows which provider the library has chosen. So each client is built twice.
fn kept<T>(provider: &Arc<dyn CredentialProvider<Credential = T>>) -> Arc<KeptCredentials<T>> {
    Arc::new(KeptCredentials::new(provider.clone(), Arc::new(BootClock)))
}

fn retry() -> RetryConfig {
    RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..Default::default() }
}
