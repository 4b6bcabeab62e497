# Three members with mTLS from a per-cluster CA, each with a PVC of the default StorageClass.
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata:
  name: sample
spec:
  replicas: 3
  storage:
    # Enough for the default quota of 2 GiB, the WAL, and the files that RocksDB rewrites.
    size: 8Gi
  # Without requests, a member can starve on a busy node and stall its leader.
  resources:
    requests:
      cpu: 200m
      memory: 256Mi
