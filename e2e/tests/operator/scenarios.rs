//! Runs the scenarios that need only a namespace of their own. Each test is a Kubernetes with as many of them as two CPUs can serve.

use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Operated, bucket};

use crate::data::{admission, comeback, export, permissions};
use crate::support::namespace::{Namespace, side_by_side};
use crate::{auth, manifests};

/// Starts a Kubernetes with the operator and the bucket.
pub async fn start() -> Operated {
    let site = Operated::with_images(1, &bucket::IMAGES).await.unwrap();
    site.kubernetes.apply(bucket::MANIFEST).await.unwrap();
    let default = Namespace { kubernetes: &site.kubernetes, name: "default" };
    default.until("the store", "pods/store", |pod| is_true(pod, "Ready")).await;
    site
}

#[tokio::test]
async fn deleted_clusters_and_namespaces_come_back_with_the_right_data() {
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
async fn policies_permissions_and_passwords_cost_no_member_and_no_backup() {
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
