apiVersion: v2
name: etcd-cluster
description: One etcd cluster, run by the Quorate operator
type: application
version: 0.3.0
appVersion: 3.7.3
kubeVersion: ">=1.30.0-0"
keywords: [etcd, database]
