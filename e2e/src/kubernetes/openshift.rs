//! Emulates OpenShift's `restricted-v2` security context constraint (SCC) with admission policies that assign and check
//! UIDs. The Pod Security level `restricted` covers the SCC's other rules.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::Kubernetes;
use crate::Error;
use crate::wait::{self, Check};

const POLICY_TIMEOUT: Duration = Duration::from_secs(60);

/// First of the 10,000 user and group ids that the namespaces may use. OpenShift gives each namespace a range of its
/// own.
pub const FIRST_ID: u64 = 1_000_650_000;

/// Admission policies that assign and check the user IDs of pods, as OpenShift does. The manifest also has a stub of
/// OpenShift's SecurityContextConstraints CRD, so that tools such as Helm detect the cluster as OpenShift.
const MANIFEST: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: securitycontextconstraints.security.openshift.io}
spec:
  group: security.openshift.io
  scope: Cluster
  names:
    kind: SecurityContextConstraints
    plural: securitycontextconstraints
    singular: securitycontextconstraints
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: chosen-ids}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
    namespaceSelector:
      matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}]
  failurePolicy: Fail
  reinvocationPolicy: Never
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        (has(object.spec.securityContext.runAsUser) ? [] :
          [JSONPatch{op: "add", path: "/spec/securityContext/runAsUser", value: 1000650000}]) +
        (has(object.spec.securityContext.fsGroup) ? [] :
          [JSONPatch{op: "add", path: "/spec/securityContext/fsGroup", value: 1000650000}])
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: chosen-ids}
spec: {policyName: chosen-ids}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: allowed-ids}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
    namespaceSelector:
      matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}]
  failurePolicy: Fail
  variables:
  - name: containers
    expression: >-
      object.spec.containers + (has(object.spec.initContainers) ? object.spec.initContainers : [])
  validations:
  - expression: >-
      [object.spec.securityContext.runAsUser, object.spec.securityContext.fsGroup]
        .all(id, id >= 1000650000 && id < 1000660000) &&
      variables.containers.all(one, !has(one.securityContext) || !has(one.securityContext.runAsUser))
    message: the ids of users and groups must be in the range of the namespace
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: allowed-ids}
spec: {policyName: allowed-ids, validationActions: [Deny]}
"#;

/// Assigns a UID and `fsGroup` to all new pods, and rejects pods with IDs outside the range.
pub async fn enforce(kubernetes: &Kubernetes) -> Result<(), Error> {
    kubernetes.apply(MANIFEST).await?;
    // Policies take effect some time after their creation.
    wait::slowly_until("the ids that OpenShift chooses", POLICY_TIMEOUT, async || {
        let chosen = probe(kubernetes, json!({})).await?;
        let other = probe(kubernetes, json!({"runAsUser": 65532})).await?;
        let is_enforced = chosen == Some(FIRST_ID) && other.is_none();
        Ok(if is_enforced { Check::Ready(()) } else { Check::Pending(format!("{chosen:?} and {other:?}")) })
    })
    .await?;
    let is_known = |list: &Value| list.to_string().contains("security.openshift.io");
    kubernetes.api().until("OpenShift's API", POLICY_TIMEOUT, "/apis", is_known).await.map(drop)
}

/// Returns the user id that a pod with this security context would get, or `None` if it would get no id or Kubernetes
/// refuses the pod.
async fn probe(kubernetes: &Kubernetes, context: Value) -> Result<Option<u64>, Error> {
    let spec = json!({"containers": [{"name": "any", "image": "any"}], "securityContext": context});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe"}, "spec": spec});
    let path = "/api/v1/namespaces/default/pods?dryRun=All";
    let (_, response) = kubernetes.api().call(Method::POST, path, Some(&pod)).await?;
    Ok(response["spec"]["securityContext"]["runAsUser"].as_u64())
}
