# The CSV's alm-examples, in addition to docs/operator/sample.yaml.
apiVersion: quorate.io/v1alpha1
kind: EtcdBackup
metadata:
  name: now
spec:
  clusterName: sample
  store:
    s3: {bucket: etcd-backups, region: eu-central-1, credentialsSecret: backup-store}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdBackupSchedule
metadata:
  name: nightly
spec:
  clusterName: sample
  schedule: "0 3 * * *"
  store:
    s3: {bucket: etcd-backups, region: eu-central-1, credentialsSecret: backup-store}
  retention: {keepLast: 7}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdRestore
metadata:
  name: back-to-monday
spec:
  clusterName: sample
  origin: {backupName: now}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdUser
metadata:
  name: shop
spec:
  clusterName: sample
  prefixes: [{prefix: shop/}]
