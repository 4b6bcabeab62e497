//! Object store access: S3, Google Cloud Storage, Azure Blob Storage or a local directory, selected by URL.

mod cause;
mod diagnosis;
mod listing;

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    BackoffConfig, Certificate, ClientOptions, ObjectStore, ObjectStoreExt, ObjectStoreScheme, PutMode, RetryConfig,
};
use quorate_backoff::Backoff;
use quorate_format::short_error_chain;

use crate::layout;
use crate::report::Reason;

pub use cause::ClientError;
pub use diagnosis::reason;
pub use listing::list;

/// Timeout for a single attempt of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Total retry timeout for a request. After it, the caller retries or reports the error.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRIES_MAX: usize = 8;
/// Maximum number of attempts at a write. The client itself doesn't retry writes, because the first may have succeeded.
/// [`put_new`] does, and compares the stored object.
const WRITE_ATTEMPTS_MAX: usize = 3;
const WRITE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1500), Duration::from_secs(3));

/// The store and how to connect to it. Credentials come from the environment variables that each service's own tools
/// use.
#[derive(Clone, Debug, clap::Args)]
pub struct StoreArguments {
    /// URL of the store: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIR
    #[arg(long, value_name = "URL")]
    pub store: String,

    /// Option for the store, such as aws_endpoint=https://HOST:PORT; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_option)]
    pub store_option: Vec<(String, String)>,

    /// CA certificates of the store, in addition to the public ones
    #[arg(long, value_name = "FILE")]
    pub store_ca_file: Option<PathBuf>,
}

fn parse_option(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("use KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid --store {url}: {why}")]
    Url { url: String, why: String },
    #[error("the store's {name} is invalid: {why}")]
    Setting { name: &'static str, why: &'static str },
    #[error("--store-ca-file: {} can't be used", path.display())]
    CaFile { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("{url} can't be used")]
    Options { url: String, source: ClientError },
    #[error(
        "the directory {} doesn't exist: mount its volume or correct --store; `take --create-store` creates a new \
         store",
        .0.display()
    )]
    Missing(PathBuf),
    #[error("{url} can't be used")]
    Dir { url: String, source: std::io::Error },
    #[error(
        "{} belongs to the user with ID {owner}, who couldn't read what root writes there: run this command as that \
         user, for example with `sudo --user '#{owner}'`",
        dir.display()
    )]
    OtherOwner { dir: PathBuf, owner: u32 },
    #[error(
        "the store doesn't support conditional writes (If-None-Match), so writing {name} could overwrite an object: if \
         no other process writes to this store, set --store-option aws_conditional_put=disabled, and each write checks \
         first whether the object exists"
    )]
    NoConditionalPut { name: String, source: ClientError },
    #[error("{name} can't be deleted, because an object lock or a retention rule of the store protects it")]
    Retained { name: String, source: ClientError },
    #[error(
        "{name} was modified or corrupted in the store: it has {bytes} bytes, and at most {bytes_max} are possible"
    )]
    TooLarge { name: String, bytes: u64, bytes_max: u64 },
    #[error("can't access {name} in the store")]
    Object { name: String, source: ClientError },
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Url { .. } | Self::CaFile { .. } | Self::Options { .. } | Self::NoConditionalPut { .. } => {
                Reason::InvalidArguments
            }
            Self::Setting { .. } => Reason::StoreMisconfigured,
            Self::Retained { .. } => Reason::StoreDenied,
            Self::TooLarge { .. } => Reason::BackupDamaged,
            Self::Missing(_) => Reason::StoreMissing,
            Self::Dir { .. } | Self::OtherOwner { .. } => Reason::StoreDenied,
            Self::Object { source, .. } => reason(&source.0),
        }
    }
}

/// What to do if the directory of a `file://` store doesn't exist. Buckets are never created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    /// Fail, because the directory may be on a file system that isn't mounted.
    Fail,
    Create,
}

/// Opens a store. The names of its objects are relative to the URL's path.
pub fn open(arguments: &StoreArguments, if_missing: IfMissing) -> Result<Arc<dyn ObjectStore>, Error> {
    let StoreArguments { store: url, store_option: options, store_ca_file } = arguments;
    let bad = |why: String| Error::Url { url: url.clone(), why };
    let mut parsed: url::Url =
        url.parse().map_err(|_| bad("it isn't a URL, such as s3://BUCKET/PREFIX or file:///DIR".to_owned()))?;
    // Collapse double slashes, which scripts often produce when they concatenate URLs.
    let segments: Vec<&str> = parsed.path().split('/').filter(|segment| !segment.is_empty()).collect();
    let plain = format!("/{}", segments.join("/"));
    parsed.set_path(&plain);
    let (scheme, path) = ObjectStoreScheme::parse(&parsed).map_err(|error| bad(error.to_string()))?;
    let to_error = |error| Error::Options { url: url.clone(), source: ClientError(error) };
    let client = client_options(store_ca_file.as_ref())?;
    let retry =
        RetryConfig { backoff: BackoffConfig::default(), max_retries: RETRIES_MAX, retry_timeout: RETRY_TIMEOUT };
    macro_rules! configured {
        ($builder:path, $key:ident, $prefix:literal, $finish:expr) => {{
            let builder = <$builder>::from_env().with_url(parsed.as_str()).with_retry(retry);
            // This replaces all options of the HTTP client, so those from the environment are set again.
            let mut builder = builder.with_client_options(client);
            for (name, value) in variables($prefix) {
                if let Ok(key @ $key::Client(_)) = name.parse::<$key>() {
                    builder = builder.with_config(key, value);
                }
            }
            for (key, value) in options {
                let known =
                    key.parse().map_err(|_| bad(format!("--store-option {key} is unknown for this kind of store")))?;
                builder = builder.with_config(known, value);
            }
            let finished: Result<_, Error> = $finish(builder);
            Arc::new(finished?.build().map_err(to_error)?) as Arc<dyn ObjectStore>
        }};
    }
    let store = match scheme {
        ObjectStoreScheme::AmazonS3 => {
            let bucket = parsed.host_str().unwrap_or_default();
            let finish = |builder| check_s3(with_upload_checksum(with_partition_endpoints(builder, bucket)));
            configured!(AmazonS3Builder, AmazonS3ConfigKey, "AWS_", finish)
        }
        ObjectStoreScheme::GoogleCloudStorage => {
            configured!(GoogleCloudStorageBuilder, GoogleConfigKey, "GOOGLE_", Ok)
        }
        ObjectStoreScheme::MicrosoftAzure => {
            configured!(MicrosoftAzureBuilder, AzureConfigKey, "AZURE_", |builder| Ok(trim_login_host(builder)))
        }
        ObjectStoreScheme::Local => return open_local(url, &parsed, if_missing),
        _ => return Err(bad("begin it with s3://, gs://, az:// or file:///".to_owned())),
    };
    Ok(if path.as_ref().is_empty() { store } else { Arc::new(PrefixStore::new(store, path)) })
}

/// Returns the environment variables that start with `prefix`, with their names in lower case.
fn variables(prefix: &str) -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(move |(name, value)| {
        let name = name.to_str().filter(|name| name.starts_with(prefix))?;
        Some((name.to_ascii_lowercase(), value.into_string().ok()?))
    })
}

/// Rejects settings with which the client would panic when it signs a request. A Secret that was created from a file
/// often ends with a line break.
fn check_s3(builder: AmazonS3Builder) -> Result<AmazonS3Builder, Error> {
    use AmazonS3ConfigKey::{AccessKeyId, Endpoint, Region, S3Endpoint, Token};
    let endpoint = builder.get_config_value(&S3Endpoint).or_else(|| builder.get_config_value(&Endpoint));
    let is_url = |text: &str| {
        let is_http = url::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
        is_http && text.parse::<axum::http::Uri>().is_ok()
    };
    let region = builder.get_config_value(&Region).unwrap_or_default();
    // Without an endpoint, the region becomes part of the host name.
    if endpoint.is_none() && !is_url(&format!("https://s3.{region}.test")) {
        return Err(Error::Setting { name: "region", why: "use a name such as eu-central-1, without spaces" });
    }
    if endpoint.is_some_and(|endpoint| !is_url(&endpoint)) {
        return Err(Error::Setting { name: "endpoint", why: "use a URL such as https://HOST:PORT, without spaces" });
    }
    for (name, key) in [("access key ID", AccessKeyId), ("session token", Token), ("region", Region)] {
        if builder.get_config_value(&key).is_some_and(|value| value.contains(|letter: char| letter.is_ascii_control()))
        {
            return Err(Error::Setting { name, why: "remove the line break or control character" });
        }
    }
    Ok(builder)
}

/// Enables upload checksums on AWS, which requires them for buckets with default Object Lock retention. Other
/// S3-compatible services may not support them.
fn with_upload_checksum(builder: AmazonS3Builder) -> AmazonS3Builder {
    use AmazonS3ConfigKey::{Checksum as Algorithm, Endpoint, S3Endpoint};
    let endpoint = builder.get_config_value(&S3Endpoint).or_else(|| builder.get_config_value(&Endpoint));
    let is_amazon = endpoint.is_none_or(|endpoint| endpoint.contains(".amazonaws."));
    let is_configured = builder.get_config_value(&Algorithm).is_some();
    if is_amazon && !is_configured { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder }
}

/// Region prefixes and domains of other AWS partitions. `object_store` knows only `amazonaws.com`.
const PARTITIONS: [(&str, &str); 2] = [("cn-", "amazonaws.com.cn"), ("eusc-", "amazonaws.eu")];

/// Sets the S3 and STS endpoints for a region in another AWS partition, unless the user has set them.
fn with_partition_endpoints(builder: AmazonS3Builder, bucket: &str) -> AmazonS3Builder {
    use AmazonS3ConfigKey::{Endpoint, Region, S3Endpoint, StsEndpoint, VirtualHostedStyleRequest};
    let region = builder.get_config_value(&Region).unwrap_or_default();
    let Some((_, domain)) = PARTITIONS.iter().find(|(start, _)| region.starts_with(start)) else { return builder };
    let is_given = |keys: &[AmazonS3ConfigKey]| keys.iter().any(|key| builder.get_config_value(key).is_some());
    let is_in_host = builder.get_config_value(&VirtualHostedStyleRequest).is_some_and(|value| value == "true");
    let host = if is_in_host { format!("{bucket}.s3") } else { "s3".to_owned() };
    let endpoints = [
        (Endpoint, host, is_given(&[Endpoint, S3Endpoint])),
        (StsEndpoint, "sts".to_owned(), is_given(&[StsEndpoint])),
    ];
    let missing = endpoints.into_iter().filter(|(.., is_given)| !is_given);
    missing.fold(builder, |builder, (key, name, _)| {
        let url = format!("https://{name}.{region}.{domain}");
        builder.with_config(key, url)
    })
}

/// Strips the trailing slash from `AZURE_AUTHORITY_HOST`. Azure injects the variable into pods with a slash, and the
/// client appends another.
fn trim_login_host(builder: MicrosoftAzureBuilder) -> MicrosoftAzureBuilder {
    match builder.get_config_value(&AzureConfigKey::AuthorityHost) {
        Some(host) => builder.with_config(AzureConfigKey::AuthorityHost, host.trim_end_matches('/')),
        None => builder,
    }
}

/// Opens a local directory as a store. Every write is fsynced.
fn open_local(url: &str, parsed: &url::Url, if_missing: IfMissing) -> Result<Arc<dyn ObjectStore>, Error> {
    let to_error = |source| Error::Dir { url: url.to_owned(), source };
    let path = parsed.to_file_path().map_err(|()| Error::Url {
        url: url.to_owned(),
        why: "it isn't the path of a directory, such as file:///DIR".to_owned(),
    })?;
    match if_missing {
        IfMissing::Create => std::fs::create_dir_all(&path).map_err(to_error)?,
        _ if path.try_exists().map_err(to_error)? => {}
        IfMissing::Fail => return Err(Error::Missing(path)),
    }
    let store = object_store::local::LocalFileSystem::new_with_prefix(&path);
    let store = store.map_err(|error| Error::Options { url: url.to_owned(), source: ClientError(error) })?;
    Ok(Arc::new(store.with_fsync(true).with_automatic_cleanup(true)))
}

/// Keeps root from writing to another user's `file://` store. One directory that its owner can't read would fail all
/// of that user's listings, and so its backups and restores.
pub fn check_owner(arguments: &StoreArguments) -> Result<(), Error> {
    let url = url::Url::parse(&arguments.store).ok().filter(|url| url.scheme() == "file");
    let Some(dir) = url.and_then(|url| url.to_file_path().ok()).map(|dir| dir.join(layout::BACKUPS)) else {
        return Ok(());
    };
    // A network file system may map root to another user, so ask it who would own a new file.
    let writer = tempfile::tempfile_in(&dir).and_then(|file| file.metadata());
    match (writer.map(|file| file.uid()), dir.metadata().map(|dir| dir.uid())) {
        (Ok(0), Ok(owner @ 1..)) => Err(Error::OtherOwner { dir, owner }),
        _ => Ok(()),
    }
}

fn client_options(ca_file: Option<&PathBuf>) -> Result<ClientOptions, Error> {
    let mut options = ClientOptions::new().with_timeout(REQUEST_TIMEOUT).with_connect_timeout(CONNECT_TIMEOUT);
    if let Some(path) = ca_file {
        let to_error = |source| Error::CaFile { path: path.clone(), source };
        let pem = std::fs::read(path).map_err(|error| to_error(error.into()))?;
        for certificate in Certificate::from_pem_bundle(&pem).map_err(|error| to_error(error.into()))? {
            options = options.with_root_certificate(certificate);
        }
    }
    Ok(options)
}

/// Writes an object, and never overwrites one. If the object exists with the same bytes, succeeds: an earlier attempt
/// may have written it without getting the response.
pub async fn put_new(store: &dyn ObjectStore, name: &str, bytes: Bytes) -> Result<(), Error> {
    let path = Path::from(name);
    let mut backoff = WRITE_BACKOFF;
    for left in (0..WRITE_ATTEMPTS_MAX).rev() {
        let Err(source) = put_once(store, &path, &bytes).await else { break };
        let name = name.to_owned();
        if lacks_conditional_put(&source) {
            return Err(Error::NoConditionalPut { name, source: ClientError(source) });
        }
        if left == 0 || reason(&source) != Reason::StoreUnavailable {
            return Err(Error::Object { name, source: ClientError(source) });
        }
        backoff.wait().await;
    }
    Ok(())
}

/// Like [`put_new`], but without retries.
pub async fn put_once(store: &dyn ObjectStore, path: &Path, bytes: &Bytes) -> object_store::Result<()> {
    let create = || store.put_opts(path, bytes.clone().into(), PutMode::Create.into());
    match create().await {
        Err(error @ object_store::Error::AlreadyExists { .. }) => ok_if_identical(error, store, path, bytes).await,
        // This check-then-write fallback is safe only without concurrent writers.
        Err(error) if lacks_exclusive_create(&error) => match store.head(path).await {
            Ok(_) => {
                let source = "another object with this name exists".into();
                let error = object_store::Error::AlreadyExists { path: path.to_string(), source };
                ok_if_identical(error, store, path, bytes).await
            }
            Err(object_store::Error::NotFound { .. }) => store.put(path, bytes.clone().into()).await.map(drop),
            Err(error) => Err(error),
        },
        put => put.map(drop),
    }
}

/// Returns whether the error means that the store has no atomic create-if-absent operation. On S3, that is the case
/// with `aws_conditional_put=disabled`. A local directory needs hard links for it, which file systems such as SMB lack.
fn lacks_exclusive_create(error: &object_store::Error) -> bool {
    let mut causes = std::iter::successors(Some(error as &dyn std::error::Error), |cause| cause.source());
    let code = causes.find_map(|cause| cause.downcast_ref::<std::io::Error>()?.raw_os_error());
    let is_local = matches!(error, object_store::Error::Generic { store: "LocalFileSystem", .. });
    matches!(error, object_store::Error::NotImplemented { .. })
        || (is_local && matches!(code, Some(libc::EOPNOTSUPP | libc::EPERM | libc::ENOSYS)))
}

/// Returns `Ok` if the existing object has these bytes, because an earlier attempt may have written it. Returns `error`
/// otherwise.
async fn ok_if_identical(
    error: object_store::Error,
    store: &dyn ObjectStore,
    path: &Path,
    bytes: &Bytes,
) -> object_store::Result<()> {
    let found = store.get(path).await.map_err(|error| match error {
        // The client also takes S3's 409 ConditionalRequestConflict for an existing object. That write can be repeated.
        object_store::Error::NotFound { .. } => {
            object_store::Error::Generic { store: "S3", source: "the write conflicted with another request".into() }
        }
        error => error,
    })?;
    let is_same = found.meta.size == bytes.len() as u64 && found.bytes().await? == *bytes;
    if is_same { Ok(()) } else { Err(error) }
}

/// Returns whether the store doesn't support conditional writes (`If-None-Match`).
fn lacks_conditional_put(error: &object_store::Error) -> bool {
    let message = short_error_chain(error);
    ["501 Not Implemented", "<Code>NotImplemented</Code>"].iter().any(|pattern| message.contains(pattern))
}

/// Returns whether a lock or retention rule protects the object. Services have no common error code for this: S3
/// returns AccessDenied.
fn is_retained(error: &object_store::Error) -> bool {
    let message = short_error_chain(error).to_ascii_lowercase();
    let patterns = ["object lock", "objectlock", "worm protected", "retention", "immutab", "legal hold", "legalhold"];
    patterns.iter().any(|pattern| message.contains(pattern))
}

/// Reads an object. Fails if it is larger than `bytes_max`.
pub async fn get(store: &dyn ObjectStore, name: &str, bytes_max: u64) -> Result<Bytes, Error> {
    let to_error = |error| Error::Object { name: name.to_owned(), source: ClientError(error) };
    let found = store.get(&Path::from(name)).await.map_err(to_error)?;
    if found.meta.size > bytes_max {
        return Err(Error::TooLarge { name: name.to_owned(), bytes: found.meta.size, bytes_max });
    }
    found.bytes().await.map_err(to_error)
}

/// Deletes an object. Succeeds if it doesn't exist.
pub async fn delete(store: &dyn ObjectStore, name: &Path) -> Result<(), Error> {
    match store.delete(name).await {
        Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
        Err(error) if is_retained(&error) => {
            Err(Error::Retained { name: name.to_string(), source: ClientError(error) })
        }
        Err(error) => Err(Error::Object { name: name.to_string(), source: ClientError(error) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(url: &str, options: &[(&str, &str)]) -> StoreArguments {
        let store_option = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        StoreArguments { store: url.to_owned(), store_option, store_ca_file: None }
    }

    #[test]
    fn invalid_store_url_or_option_is_rejected_with_explanation() {
        for (url, options, message) in [
            ("bucket", &[][..], "it isn't a URL"),
            ("ftp://host/x", &[], "invalid --store ftp://host/x"),
            ("s3://bucket/x", &[("colour", "red")], "--store-option colour is unknown"),
        ] {
            let error = open(&arguments(url, options), IfMissing::Fail).map(drop).unwrap_err();
            assert!(error.to_string().contains(message), "{error}");
            assert_eq!(error.reason(), Reason::InvalidArguments);
        }
    }

    #[test]
    fn s3_settings_that_cannot_be_sent_are_rejected() {
        assert!(check_s3(AmazonS3Builder::new()).is_ok());
        for option in [
            ("aws_endpoint", "s3.test:9000"),
            ("aws_endpoint", "https://s3.test "),
            ("aws_access_key_id", "key\n"),
            ("aws_session_token", "token\n"),
            ("aws_region", "eu-central-1\n"),
        ] {
            let error = open(&arguments("s3://bucket/x", &[option]), IfMissing::Fail).map(drop).unwrap_err();
            assert_eq!(error.reason(), Reason::StoreMisconfigured, "{option:?}");
        }
    }

    #[test]
    fn upload_checksum_is_default_only_on_aws() {
        let algorithm = |options: &[(AmazonS3ConfigKey, &str)]| {
            let new = AmazonS3Builder::new();
            let builder = options.iter().fold(new, |builder, (key, value)| builder.with_config(*key, *value));
            with_upload_checksum(builder).get_config_value(&AmazonS3ConfigKey::Checksum)
        };
        let other = (AmazonS3ConfigKey::Endpoint, "https://s3.test");
        let own = (AmazonS3ConfigKey::Endpoint, "https://bucket.vpce-0a1b.s3.eu-west-1.vpce.amazonaws.com");
        assert_eq!((algorithm(&[]).as_deref(), algorithm(&[own]).as_deref()), (Some("sha256"), Some("sha256")));
        assert_eq!(algorithm(&[other]), None);
        assert_eq!(algorithm(&[other, (AmazonS3ConfigKey::Checksum, "crc64nvme")]).as_deref(), Some("crc64nvme"));
    }

    #[test]
    fn aws_china_and_sovereign_regions_use_partition_endpoints() {
        let endpoints = |options: &[(AmazonS3ConfigKey, &str)]| {
            let new = AmazonS3Builder::new();
            let builder = options.iter().fold(new, |builder, (key, value)| builder.with_config(*key, *value));
            let builder = with_partition_endpoints(builder, "b");
            [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::StsEndpoint].map(|key| builder.get_config_value(&key))
        };
        let region = |name| (AmazonS3ConfigKey::Region, name);
        let some = |host: &str| Some(format!("https://{host}"));
        assert_eq!(endpoints(&[region("eu-central-1")]), [None, None]);
        let china = [some("s3.cn-north-1.amazonaws.com.cn"), some("sts.cn-north-1.amazonaws.com.cn")];
        assert_eq!(endpoints(&[region("cn-north-1")]), china);
        let own = (AmazonS3ConfigKey::Endpoint, "https://private.test");
        assert_eq!(endpoints(&[region("cn-north-1"), own])[0], some("private.test"));
        let in_host = (AmazonS3ConfigKey::VirtualHostedStyleRequest, "true");
        assert_eq!(endpoints(&[region("eusc-de-east-1"), in_host])[0], some("b.s3.eusc-de-east-1.amazonaws.eu"));
    }

    #[tokio::test]
    async fn local_store_never_overwrites_object() {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("file://{}/a//b/", dir.path().display());
        assert_eq!(open(&arguments(&url, &[]), IfMissing::Fail).unwrap_err().reason(), Reason::StoreMissing);
        let store = open(&arguments(&url, &[]), IfMissing::Create).unwrap();
        put_new(&*store, "x/y", Bytes::from_static(b"1")).await.unwrap();
        let again = put_new(&*store, "x/y", Bytes::from_static(b"2")).await.unwrap_err();
        assert_eq!(again.reason(), Reason::BackupExists);
        assert_eq!(get(&*store, "x/y", 1).await.unwrap(), "1");
        assert_eq!(std::fs::read(dir.path().join("a/b/x/y")).unwrap(), b"1");
        assert_eq!(get(&*store, "x/y", 0).await.unwrap_err().reason(), Reason::BackupDamaged);
        assert_eq!(get(&*store, "x/z", 1).await.unwrap_err().reason(), Reason::BackupMissing);
        delete(&*store, &Path::from("x/z")).await.unwrap();
    }

    #[tokio::test]
    async fn put_is_idempotent_for_identical_content() {
        let store = object_store::memory::InMemory::new();
        let bytes = Bytes::from_static(b"1");
        put_new(&store, "x", bytes.clone()).await.unwrap();
        put_new(&store, "x", bytes).await.unwrap();
        assert_eq!(put_new(&store, "x", Bytes::new()).await.unwrap_err().reason(), Reason::BackupExists);
    }

    #[test]
    fn missing_conditional_put_and_object_lock_are_recognized() {
        let generic = |pattern: &str| object_store::Error::Generic { store: "S3", source: pattern.to_owned().into() };
        assert!(lacks_conditional_put(&generic("501 Not Implemented: <Code>NotImplemented</Code>")));
        assert!(is_retained(&generic("Access Denied because object protected by object lock. (code: AccessDenied)")));
        assert!(is_retained(&generic("Object 'x' is subject to bucket's retention policy")));
        assert!(!is_retained(&generic("Access Denied. (code: AccessDenied)")));
    }

    #[tokio::test]
    async fn conflict_that_left_no_object_is_an_outage() {
        let (store, path) = (object_store::memory::InMemory::new(), Path::from("chunk"));
        let conflict = object_store::Error::AlreadyExists { path: path.to_string(), source: "409 Conflict".into() };
        let error = ok_if_identical(conflict, &store, &path, &Bytes::new()).await.unwrap_err();
        assert_eq!(reason(&error), Reason::StoreUnavailable);
    }
}
