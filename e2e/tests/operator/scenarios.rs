//! Runs scenarios that need only their own namespace. Each test starts one Kubernetes cluster and runs as many
//! scenarios concurrently as two CPUs allow.

use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Operated, bucket};

use crate::data::{admission, comeback, export, permissions};
use crate::support::namespace::{Namespace, side_by_side};
use crate::{auth, manifests};

/// Starts a Kubernetes cluster with the operator and the bucket.
pub async fn start() -> Operated {
    let site = Operated::with_images(1, &bucket::IMAGES).await.unwrap();
    site.kubernetes.apply(bucket::MANIFEST).await.unwrap();
    let default = Namespace { kubernetes: &site.kubernetes, name: "default" };
    default.until("the store", "pods/store", |pod| is_true(pod, "Ready")).await;
    site
}

#[tokio::test]
async fn deleted_clusters_and_namespaces_are_restored_with_their_data() {
    let site = start().await;
    side_by_side!(
        &site.kubernetes,
        export::a_restored_namespace_comes_back_with_its_data_and_its_backups,
        export::a_drill_in_another_kubernetes_deletes_no_backup_of_the_original,
        comeback::a_deleted_cluster_comes_back_with_its_data_and_a_deleted_namespace_leaves_no_volume,
        comeback::a_store_with_backups_of_two_clusters_is_restored_only_after_a_choice,
    )
    .await;
}

#[tokio::test]
async fn clusters_and_backups_survive_admission_file_and_auth_errors() {
    let site = start().await;
    side_by_side!(
        &site.kubernetes,
        permissions::a_member_is_replaced_for_lost_data_but_not_for_wrong_permissions,
        auth::a_cluster_without_tls_serves_after_authentication_was_enabled_by_hand,
        admission::a_delayed_backup_keeps_its_resource,
        admission::a_backup_waits_for_a_policy_but_not_for_an_injected_sidecar,
        manifests::usual_spellings_and_long_names_work,
    )
    .await;
}
