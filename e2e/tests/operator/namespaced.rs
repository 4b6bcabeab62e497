//! Runs scenarios that need their own operator, for example to kill it, or that are too heavy to run all at once. Each
//! test starts one Kubernetes cluster, and gives each scenario a namespace and an operator that watches only that.

use std::sync::Arc;

use quorate_e2e::kubernetes::operator_env::{start_kubernetes, start_with_crds};
use quorate_e2e::kubernetes::{Image, Kubernetes, OperatorEnv, bucket};

use crate::data::{backup, disaster, edits, join, migrate, pvc_deletion, takeover, timelines};
use crate::install::updates;
use crate::support::namespace::Namespace;
use crate::support::{scenario, store};
use crate::{auth, control_plane, faults, lifecycle, rejections, spanning, tls};

/// Number of a test's scenarios that run at once. It must equal `threads-required` in `.config/nextest.toml`.
const AT_ONCE: usize = 2;

/// Runs each scenario in its namespace. List the longest first, so that the last ones finish at about the same time.
macro_rules! in_namespaces {
    ($kubernetes:expr, $($name:literal => $scenario:path),+ $(,)?) => {
        scenario::run(AT_ONCE, vec![$((stringify!($scenario), Box::pin(run($kubernetes, $name, $scenario)))),+])
    };
}

/// Runs one scenario. If it fails, its pods stay for the listing at the end of the test.
async fn run(kubernetes: &Arc<Kubernetes>, namespace: &'static str, scenario: impl AsyncFnOnce(&mut OperatorEnv)) {
    Namespace::create(kubernetes, namespace).await;
    let mut env = OperatorEnv::in_namespace(kubernetes, namespace).unwrap();
    scenario(&mut env).await;
    env.stop().await.unwrap();
}

#[tokio::test]
async fn data_survives_backup_takeover_migration_and_compaction() {
    let kubernetes = start_kubernetes(1, &[&bucket::IMAGES[..], &[Image::UpstreamEtcd]].concat()).await.unwrap();
    store::start(&kubernetes).await;
    in_namespaces!(
        &kubernetes,
        "schedule" => backup::scheduled_backups_support_retention_pitr_and_restore,
        "takeover" => takeover::takeover_with_return_to_etcd_loses_no_acknowledged_write,
        "migration" => migrate::migration_from_etcd_under_load_loses_no_data,
        "maintenance" => faults::operator_compacts_etcd_and_clears_its_nospace_alarm,
        "history" => faults::sample_takes_ten_quotas_of_overwrites_without_a_failed_write,
    )
    .await;
}

#[tokio::test]
async fn clusters_handle_rollouts_ca_rotation_auth_and_two_sites() {
    let kubernetes = start_kubernetes(1, &[]).await.unwrap();
    in_namespaces!(
        &kubernetes,
        "updates" => updates::bad_default_image_halts_rollout_after_first_cluster,
        "recovery" => lifecycle::bad_image_halts_rollout_and_quorum_recovery_needs_consent,
        "rotation" => tls::ca_rotation_rejects_no_client_connection,
        "auth" => auth::clients_get_exactly_their_declared_permissions,
        "east" => spanning::cluster_spanning_two_sites_scales_and_replaces_members,
    )
    .await;
}

#[tokio::test]
async fn writes_survive_pvc_deletion_and_tls_changes_under_load() {
    let kubernetes = start_kubernetes(1, &bucket::IMAGES).await.unwrap();
    store::start(&kubernetes).await;
    in_namespaces!(
        &kubernetes,
        "changes" => pvc_deletion::deleting_pvcs_during_spec_changes_loses_no_acknowledged_write,
        "tls" => tls::tls_is_enabled_and_disabled_under_load,
        "restore" => pvc_deletion::deleting_pvcs_during_restore_keeps_either_old_or_restored_data,
    )
    .await;
}

#[tokio::test]
async fn backups_and_restores_survive_crashes_and_keep_users() {
    let kubernetes = start_kubernetes(1, &bucket::IMAGES).await.unwrap();
    store::start(&kubernetes).await;
    in_namespaces!(
        &kubernetes,
        "crashes" => backup::backups_complete_despite_killed_operator_and_workers,
        "restore" => backup::in_place_restore_runs_only_after_cluster_id_is_confirmed,
        "users" => auth::restore_keeps_users_and_secrets_override_their_passwords,
    )
    .await;
}

#[tokio::test]
async fn clusters_are_adopted_change_storage_and_return_from_their_manifests() {
    let kubernetes = start_kubernetes(1, &[&bucket::IMAGES[..], &[Image::UpstreamEtcd]].concat()).await.unwrap();
    store::start(&kubernetes).await;
    in_namespaces!(
        &kubernetes,
        "adoption" => join::statefulset_is_adopted_and_changes_storage_although_operator_is_killed,
        "disaster" => disaster::same_manifests_bring_cluster_back_from_pvcs_and_from_store,
    )
    .await;
}

#[tokio::test]
async fn recoveries_use_the_best_data_and_need_only_the_name_of_a_schedule() {
    let kubernetes = start_kubernetes(1, &bucket::IMAGES).await.unwrap();
    store::start(&kubernetes).await;
    in_namespaces!(
        &kubernetes,
        "disasters" => timelines::one_backup_survives_three_deletions_of_the_namespace,
        "survivor" => timelines::survivor_is_compared_with_the_store,
        "lagging" => timelines::survivor_that_lags_behind_one_of_the_stores_waits_for_a_restore,
        "minority" => timelines::one_of_three_retained_pvcs_is_recovered_with_consent,
        "snapshot" => timelines::pvcs_from_a_volume_snapshot_serve_no_client_while_the_store_has_more,
        "fail-back" => timelines::fail_back_waits_instead_of_starting_from_stale_pvcs,
        "plugin" => timelines::plugin_lists_undoes_and_restores,
    )
    .await;
}

#[tokio::test]
async fn pods_are_resized_in_place() {
    let kubernetes = start_with_crds(Kubernetes::builder().pod_cgroups()).await.unwrap();
    in_namespaces!(&kubernetes, "resize" => edits::memory_is_resized_in_place_where_kubernetes_allows_it).await;
}

#[tokio::test]
async fn faults_are_reported_and_clusters_recover() {
    let kubernetes = start_kubernetes(1, &[Image::Debug]).await.unwrap();
    in_namespaces!(
        &kubernetes,
        "limits" => faults::status_reports_quota_and_scheduling_errors_until_fixed,
        "rebuild" => faults::single_member_that_rebuilds_its_store_is_reported,
        "deletions" => faults::deleted_objects_are_recreated_or_reported,
        "rejections" => rejections::rejected_objects_are_reported_without_stopping_members,
        "volume" => faults::full_volume_is_reported_while_other_members_serve,
        "shared" => control_plane::two_kube_apiservers_share_cluster_with_their_own_prefixes,
        "apiserver" => control_plane::kube_apiserver_on_etcdcluster_survives_leader_loss,
    )
    .await;
}
