//! A cluster in a StatefulSet, without the operator.

use super::Image;
use crate::binaries::Flavour;

/// Returns members that find each other through the DNS names of a headless Service.
pub fn manifest(name: &str, flavour: Flavour, replicas: usize, limit_mib: Option<usize>) -> String {
    let image = Image::server(flavour).name();
    let peers: Vec<_> = (0..replicas).map(|at| format!("{name}-{at}=http://{name}-{at}.{name}:2380")).collect();
    let peers = peers.join(",");
    let limits = limit_mib.map(|mib| format!("memory: {mib}Mi")).unwrap_or_default();
    format!(
        r#"
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{app: {name}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: {name}}}
spec:
  serviceName: {name}
  replicas: {replicas}
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      securityContext: {{fsGroup: 65532}}
      containers:
      - name: etcd
        image: {image}
        imagePullPolicy: Never
        resources: {{limits: {{{limits}}}}}
        env: [{{name: NAME, valueFrom: {{fieldRef: {{fieldPath: metadata.name}}}}}}]
        command:
        - etcd
        - --name=$(NAME)
        - --listen-client-urls=http://0.0.0.0:2379
        - --listen-peer-urls=http://0.0.0.0:2380
        - --advertise-client-urls=http://$(NAME).{name}:2379
        - --initial-advertise-peer-urls=http://$(NAME).{name}:2380
        - --initial-cluster={peers}
        readinessProbe: {{httpGet: {{path: /readyz, port: 2379}}, periodSeconds: 1}}
        volumeMounts: [{{name: data, mountPath: /var/lib/etcd}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 8Gi}}}}}}
"#
    )
}
