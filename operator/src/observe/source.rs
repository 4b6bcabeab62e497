//! Resolves the bootstrap source: the backup or etcd cluster from which the first member gets its data.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::Client;
use kube::api::Api;

use super::decode::Decoded;
use super::{Member, named};
use crate::crd::bootstrap::Migrate;
use crate::crd::member::Begins;
use crate::crd::store::{Encryption, Store};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdRestore, Origin};
use crate::desired::backup::origin::{self, BootstrapSource, MissingSource, RestoreSource, SourceEtcd};

/// Returns the source of the first member's data. It is needed only until the first member has served, or until
/// retained PVCs have been compared with it. After that, this returns [`BootstrapSource::Empty`].
pub async fn resolve(
    client: &Client,
    cluster: &EtcdCluster,
    members: &[Member],
    restore: Option<&EtcdRestore>,
) -> kube::Result<BootstrapSource> {
    let is_forming = |member: &Member| member.object.spec.begins == Begins::Forming;
    let is_compared = cluster.spec.auto_bootstrap().is_some() && cluster.formed_id().is_none();
    if !members.is_empty() && !members.iter().any(is_forming) && !is_compared {
        return Ok(BootstrapSource::Empty);
    }
    let namespace = cluster.metadata.namespace.clone().unwrap_or_default();
    let requested = restore.and_then(|restore| restore.spec.origin.as_ref());
    let auto = cluster.spec.auto_bootstrap().filter(|_| requested.is_none());
    let auto_origin = auto.map(|auto| auto.origin());
    let origin = match (requested.or(cluster.spec.origin()).or(auto_origin.as_ref()), cluster.spec.migrate()) {
        (Some(origin), _) => origin,
        (None, Some(migrate)) => {
            let secrets = [("bootstrap.migrate.tlsSecret", migrate.tls_secret.as_deref(), &["ca.crt"][..])];
            return Ok(match missing_secret(client, &namespace, &secrets).await? {
                Some(missing) => BootstrapSource::Missing(MissingSource::pending(missing)),
                None => BootstrapSource::Etcd(Box::new(etcd(client, &namespace, migrate).await?)),
            });
        }
        (None, None) => return Ok(BootstrapSource::Empty),
    };
    let backup = find_backup(client, &namespace, origin, restore).await?;
    Ok(match RestoreSource::from_origin(origin, cluster, backup.as_ref()) {
        Ok(mut source) => {
            (source.allows_empty, source.cluster_id) = (auto.is_some(), auto.and_then(|auto| auto.cluster_id.clone()));
            match missing_reference(client, &source.namespace, &source.store, source.encryption.as_ref()).await? {
                Some(missing) => BootstrapSource::Missing(MissingSource::pending(missing)),
                None => BootstrapSource::Backup(Box::new(source)),
            }
        }
        // The manifests may be applied in any order.
        Err(unavailable) if auto.is_some() => BootstrapSource::Missing(MissingSource::pending(unavailable.why)),
        Err(unavailable) => BootstrapSource::Missing(unavailable),
    })
}

/// Resolves the source of a migration.
pub async fn etcd(client: &Client, namespace: &str, migrate: &Migrate) -> kube::Result<SourceEtcd> {
    let secret = match &migrate.tls_secret {
        Some(name) => named::get(&Api::<Secret>::namespaced(client.clone(), namespace), name).await?,
        None => None,
    };
    let has_only_ca = secret.and_then(|secret| secret.data).is_some_and(|data| !data.contains_key("tls.crt"));
    Ok(SourceEtcd { spec: migrate.clone(), has_only_ca })
}

/// Returns the EtcdBackup that `origin` names, or one with the settings of the schedule that it names. Once an
/// EtcdRestore has started, returns the copy in its status, because schedules and users may delete the original.
pub async fn find_backup(
    client: &Client,
    namespace: &str,
    origin: &Origin,
    restore: Option<&EtcdRestore>,
) -> kube::Result<Option<EtcdBackup>> {
    if let Some(stored) = restore.and_then(origin::saved_backup) {
        return Ok(Some(stored));
    }
    if let Some(name) = &origin.schedule_name {
        let schedules: Api<Decoded<EtcdBackupSchedule>> = Api::namespaced(client.clone(), namespace);
        let found = named::get(&schedules, name).await?.and_then(|schedule| schedule.0.ok());
        return Ok(found.map(|schedule| EtcdBackup::new(name, origin::backup_spec(&schedule))));
    }
    let Some(name) = &origin.backup_name else { return Ok(None) };
    let backups: Api<Decoded<EtcdBackup>> = Api::namespaced(client.clone(), namespace);
    let found = named::get(&backups, name).await?;
    Ok(found.and_then(|backup| backup.0.ok()))
}

/// Describes the first missing Secret or PVC that a backup store references. Without this check, the pod would stay
/// pending without a useful error.
pub async fn missing_reference(
    client: &Client,
    namespace: &str,
    store: &Store,
    encryption: Option<&Encryption>,
) -> kube::Result<Option<String>> {
    let (s3, gcs, azure) = (store.s3.as_ref(), store.gcs.as_ref(), store.azure.as_ref());
    let secrets = [
        (
            "store.s3.credentialsSecret",
            s3.and_then(|s3| s3.credentials_secret.as_deref()),
            &["accessKeyId", "secretAccessKey"][..],
        ),
        ("store.s3.caSecret", s3.and_then(|s3| s3.ca_secret.as_deref()), &["ca.crt"]),
        ("store.gcs.credentialsSecret", gcs.and_then(|gcs| gcs.credentials_secret.as_deref()), &["credentials.json"]),
        ("store.azure.credentialsSecret", azure.and_then(|azure| azure.credentials_secret.as_deref()), &[]),
        ("encryption.identitySecret", encryption.and_then(|one| one.identity_secret.as_deref()), &["identity"]),
    ];
    if let Some(missing) = missing_secret(client, namespace, &secrets).await? {
        return Ok(Some(missing));
    }
    let Some(volume) = &store.volume else { return Ok(None) };
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let found = named::get(&pvcs, &volume.claim_name).await?;
    Ok(found.is_none().then(|| {
        format!("store.volume.claimName: there is no PersistentVolumeClaim {} in this namespace", volume.claim_name)
    }))
}

/// A field, the Secret that it names, and the keys that the Secret must have.
type SecretReference<'a> = (&'a str, Option<&'a str>, &'a [&'a str]);

async fn missing_secret(
    client: &Client,
    namespace: &str,
    wanted: &[SecretReference<'_>],
) -> kube::Result<Option<String>> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    for (field, name, keys) in wanted {
        let Some(name) = name else { continue };
        let Some(secret) = named::get(&secrets, name).await? else {
            return Ok(Some(format!("{field}: there is no Secret {name} in this namespace")));
        };
        let has = |key: &&&str| secret.data.as_ref().is_some_and(|data| data.contains_key(**key));
        if let Some(key) = keys.iter().find(|key| !has(key)) {
            return Ok(Some(format!("{field}: Secret {name} has no key {key}")));
        }
    }
    Ok(None)
}
