//! `etcd statefulset-job`: the Jobs that `charts/etcd` runs before a first start. They do what a template can't, because
//! `helm template` and Argo CD render it without access to the cluster. Kubernetes retries a Job that fails.

use std::path::PathBuf;

use rand::distr::{Alphanumeric, SampleString};
use serde::Deserialize;
use serde_json::{Value, json};

use super::earlier_data;
use super::kubernetes::{self, Connection, Kubernetes};

const PASSWORD_CHARS: usize = 24;
/// Helm's name in server-side apply. An upgrade can then take a Secret over without a conflict.
const FIELD_MANAGER: &str = "helm";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error("cannot generate an RSA key")]
    Key(#[from] rcgen::Error),
    #[error("cannot read the result of `quorate-backup list` from {}", path.display())]
    Report { path: PathBuf, source: std::io::Error },
}

#[derive(Debug, clap::Subcommand)]
pub enum Job {
    /// Generates the values that Secrets lack, and never changes one that exists
    Secrets {
        #[command(flatten)]
        connection: Connection,
        /// Where root's password belongs
        #[arg(long, value_name = "SECRET/KEY", value_parser = parse_entry)]
        password: Option<Entry>,
        /// Where the RSA key for JWTs belongs
        #[arg(long, value_name = "SECRET/KEY", value_parser = parse_entry)]
        signing_key: Option<Entry>,
        /// Labels of a new Secret
        #[arg(long, value_name = "JSON", value_parser = parse_json)]
        labels: Value,
        /// Annotations of the Secrets, also of existing ones
        #[arg(long, value_name = "JSON", value_parser = parse_json)]
        annotations: Value,
    },
    /// Tells the members how many backups their store has
    Backups {
        #[command(flatten)]
        connection: Connection,
        /// The members' --config-map
        #[arg(long, value_name = "NAME")]
        config_map: String,
        /// The store's identifier in that ConfigMap
        #[arg(long, value_name = "ID")]
        store: String,
        /// The result of `quorate-backup list`
        #[arg(long, value_name = "FILE")]
        report: PathBuf,
    },
}

/// One value of a Secret.
#[derive(Clone, Debug)]
pub struct Entry {
    secret: String,
    key: String,
}

#[derive(Deserialize)]
struct Listing {
    catalogue: Catalogue,
}

#[derive(Deserialize)]
struct Catalogue {
    count: u64,
    #[serde(default)]
    unreadable: u64,
}

impl Job {
    pub async fn run(self) -> Result<(), Error> {
        match self {
            Self::Secrets { connection, password, signing_key, labels, annotations } => {
                let secrets = Secrets { kubernetes: Kubernetes::new(connection)?, labels, annotations };
                if let Some(entry) = password {
                    secrets.ensure(entry, || Ok(Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_CHARS))).await?;
                }
                if let Some(entry) = signing_key {
                    secrets.ensure(entry, generate_signing_key).await?;
                }
            }
            Self::Backups { connection, config_map, store, report } => {
                let listing = tokio::fs::read(&report).await.and_then(|text| Ok(serde_json::from_slice(&text)?));
                let Listing { catalogue } = listing.map_err(|source| Error::Report { path: report, source })?;
                let count = catalogue.count + catalogue.unreadable;
                earlier_data::record_backups(&Kubernetes::new(connection)?, &config_map, &store, count).await?;
                tracing::info!(count, "recorded the number of backups");
            }
        }
        Ok(())
    }
}

struct Secrets {
    kubernetes: Kubernetes,
    labels: Value,
    annotations: Value,
}

impl Secrets {
    async fn ensure(&self, entry: Entry, generate: fn() -> Result<String, Error>) -> Result<(), Error> {
        let Entry { secret, key } = entry;
        let path = format!("secrets/{secret}");
        let found = self.kubernetes.find(&path).await?;
        // The annotations keep Argo CD from pruning a Secret that an earlier chart has rendered.
        let mut object = json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": secret, "annotations": self.annotations}});
        let is_missing = found.as_ref().is_none_or(|found| !found.data.contains_key(&key));
        if is_missing {
            object["stringData"] = json!({&key: generate()?});
        }
        if found.is_some() {
            self.kubernetes.merge(&path, &object).await?;
        } else {
            object["metadata"]["labels"] = self.labels.clone();
            self.kubernetes.apply(&path, FIELD_MANAGER, &object).await?;
        }
        tracing::info!(secret, key, generated = is_missing, "the Secret has its value");
        Ok(())
    }
}

fn generate_signing_key() -> Result<String, Error> {
    Ok(rcgen::KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, rcgen::RsaKeySize::_3072)?.serialize_pem())
}

fn parse_entry(text: &str) -> Result<Entry, &'static str> {
    let (secret, key) = text.split_once('/').ok_or("it must be SECRET/KEY")?;
    Ok(Entry { secret: secret.to_owned(), key: key.to_owned() })
}

fn parse_json(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text)
}
