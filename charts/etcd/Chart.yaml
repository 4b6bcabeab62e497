apiVersion: v2
name: etcd
description: A Quorate cluster without an operator, with the values and names of Bitnami's etcd chart
type: application
version: 0.3.0
appVersion: 3.7.3
kubeVersion: ">=1.23.0-0"
keywords: [etcd, database]
