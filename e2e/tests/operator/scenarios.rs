//! Runs scenarios that need only their own namespace. Each test starts one Kubernetes cluster and runs as many
//! scenarios concurrently as two CPUs allow.

use quorate_e2e::kubernetes::{OperatorEnv, bucket};

use crate::data::{admission, permissions, recreate, velero};
use crate::support::{scenario, store};
use crate::{auth, manifests, tenants, users};

/// Runs all scenarios at once.
macro_rules! side_by_side {
    ($kubernetes:expr, $($scenario:path),+ $(,)?) => {
        scenario::run(usize::MAX, vec![$((stringify!($scenario), Box::pin($scenario($kubernetes)))),+])
    };
}

/// Starts a Kubernetes cluster with the operator and the bucket.
pub async fn start() -> OperatorEnv {
    let env = OperatorEnv::with_images(1, &bucket::IMAGES).await.unwrap();
    store::start(&env.kubernetes).await;
    env
}

#[tokio::test]
async fn deleted_clusters_and_namespaces_are_restored_with_their_data() {
    let env = start().await;
    side_by_side!(
        &env.kubernetes,
        velero::namespace_restore_keeps_data_and_backups,
        velero::copy_in_other_kubernetes_cluster_keeps_source_backups,
        recreate::pvs_survive_cluster_deletion_but_not_namespace_deletion,
        recreate::restore_from_shared_prefix_requires_selection,
        tenants::policy_and_undo_apply_without_restart,
        users::pod_with_only_its_secret_uses_its_prefix_through_ca_rotation,
    )
    .await;
}

#[tokio::test]
async fn clusters_and_backups_survive_admission_file_and_auth_errors() {
    let env = start().await;
    side_by_side!(
        &env.kubernetes,
        permissions::member_is_replaced_on_data_loss_but_not_on_eacces,
        permissions::oom_kill_is_reported_as_such,
        auth::plaintext_cluster_survives_manual_auth_enable,
        admission::backup_delayed_by_quota_is_not_pruned,
        admission::backup_waits_for_admission_and_ignores_sidecar,
        manifests::common_value_formats_and_long_names_are_accepted,
    )
    .await;
}
