apiVersion: v2
name: quorate-operator
description: Runs etcd clusters on Kubernetes, from EtcdCluster resources
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
keywords: [etcd, operator, database]
