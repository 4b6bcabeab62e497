apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdrestores.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - all
    kind: EtcdRestore
    plural: etcdrestores
    shortNames:
    - er
    singular: etcdrestore
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterName
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Restores an EtcdCluster in place from a backup, or brings one prefix back.
        properties:
          spec:
            description: |-
              Restores a cluster in place: new members with the backup's data replace all current members. Writes after the backup
              survive only in the old members' PVCs. With `undo` instead of `origin`, the members keep running.
            properties:
              clusterName:
                description: Name of the EtcdCluster to restore, in this namespace.
                maxLength: 40
                minLength: 1
                type: string
              confirm:
                description: |-
                  Set this to the cluster's `status.clusterId` to confirm that its data may be replaced. The restore waits until
                  then.
                maxLength: 16
                minLength: 1
                nullable: true
                type: string
              confirmUndo:
                description: Set this to the cluster's `status.clusterId` to let `undo` write. Until then, it only shows the differences.
                maxLength: 16
                minLength: 1
                nullable: true
                type: string
              oldVolumes:
                default: Retain
                description: Whether the old members' PVCs are retained or deleted once all new members are ready.
                enum:
                - Retain
                - Delete
                type: string
              origin:
                description: The backup that replaces all data. Required unless `undo` is given.
                properties:
                  backupName:
                    description: Name of an EtcdBackup in this namespace.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  bumpRevision:
                    default: 1000000000
                    description: |-
                      Number added to the backup's revision, so that it exceeds every revision that clients have seen. All lower
                      revisions are marked compacted, which forces watchers and caches to resync. 0 keeps the backup's revision.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    type: integer
                  encryption:
                    description: Key that decrypts the backups in `store`.
                    nullable: true
                    properties:
                      allowPlaintext:
                        description: |-
                          Writes unencrypted backups and changes to a store that has encrypted ones. Without it, such a store needs
                          `recipients`. It has no effect on a restore.
                        nullable: true
                        type: boolean
                      identitySecret:
                        description: |-
                          Secret with `identity`, a private key (`AGE-SECRET-KEY-…`). It is needed to restore encrypted backups. With it,
                          new backups are verified by decrypting them; without it, by their checksums.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      recipients:
                        description: age public keys (`age1…`). Any matching private key decrypts the backups. If empty, backups aren't encrypted.
                        items:
                          maxLength: 128
                          pattern: ^age1[0-9a-z]+$
                          type: string
                        maxItems: 16
                        type: array
                    type: object
                    x-kubernetes-validations:
                    - message: 'encryption: give recipients to encrypt, or identitySecret to decrypt'
                      rule: (has(self.recipients) && self.recipients.size() > 0) || has(self.identitySecret) || has(self.allowPlaintext)
                    - message: 'encryption: give either recipients or allowPlaintext'
                      rule: '!has(self.allowPlaintext) || !self.allowPlaintext || !has(self.recipients) || self.recipients.size() == 0'
                  scheduleName:
                    description: Name of an EtcdBackupSchedule in this namespace, whose store, key and identity are used.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  select:
                    description: |-
                      Selects the backup, and the target for point-in-time recovery (PITR). Defaults to the last recorded state
                      in the store, or to the backup that `backupName` names.
                    nullable: true
                    properties:
                      id:
                        description: ID of the backup in the store, such as `20261128T050000Z-4f3a9c1e`.
                        maxLength: 64
                        minLength: 1
                        nullable: true
                        type: string
                      latest:
                        description: Restores the latest state in the store, including all recorded changes.
                        nullable: true
                        type: boolean
                      revision:
                        description: Last revision to restore. A revision between two backups requires continuous backup to have been running.
                        format: int64
                        minimum: 1.0
                        nullable: true
                        type: integer
                      time:
                        description: Target time for point-in-time recovery (PITR), by the clock of the continuous backup's recorder pod.
                        format: date-time
                        nullable: true
                        pattern: ([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'select: give either revision or time, or latest'
                      rule: '[has(self.revision), has(self.time), has(self.latest) && self.latest].filter(given, given).size() <= 1'
                    - message: 'select.time: give a time that has passed, or leave it out for the latest state'
                      rule: '!has(self.time) || self.time < timestamp(''9999-01-01T00:00:00Z'')'
                  snapshot:
                    description: |-
                      Restores a file written by `etcdctl snapshot save` instead of a backup. The path is relative to the prefix of
                      `store`. Not supported in an EtcdRestore.
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  store:
                    description: |-
                      Backup store, for restoring without an EtcdBackup. `$(CLUSTER)` in `prefix` expands to this cluster's name, so
                      spell out the name of the backed-up cluster instead.
                    nullable: true
                    properties:
                      azure:
                        description: Azure Blob Storage.
                        nullable: true
                        properties:
                          account:
                            description: Name of the storage account.
                            maxLength: 255
                            minLength: 1
                            type: string
                          container:
                            description: Name of the container.
                            maxLength: 255
                            minLength: 1
                            type: string
                          credentialsSecret:
                            description: |-
                              Secret with `accountKey`, or with `clientId`, `clientSecret` and `tenantId`. Defaults to the pod's workload
                              identity.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          endpoint:
                            description: |-
                              URL of the account's blobs, if the account isn't in Azure's public cloud, such as
                              `https://ACCOUNT.blob.core.usgovcloudapi.net`.
                            maxLength: 255
                            nullable: true
                            pattern: ^https://
                            type: string
                        required:
                        - account
                        - container
                        type: object
                      gcs:
                        description: Google Cloud Storage.
                        nullable: true
                        properties:
                          bucket:
                            description: Name of the bucket.
                            maxLength: 255
                            minLength: 1
                            type: string
                          credentialsSecret:
                            description: Secret with `credentials.json`, the key of a service account. Defaults to the pod's workload identity.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        required:
                        - bucket
                        type: object
                      prefix:
                        default: $(NAMESPACE)/$(CLUSTER)
                        description: |-
                          Key prefix in the bucket or container, or directory in the PVC. `$(NAMESPACE)` and `$(CLUSTER)` expand to the
                          cluster's namespace and name.
                        maxLength: 512
                        pattern: ^/?([A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*(/[A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*)*/?)?$
                        type: string
                      s3:
                        description: Amazon S3 or an S3-compatible service.
                        nullable: true
                        properties:
                          bucket:
                            description: Name of the bucket.
                            maxLength: 255
                            minLength: 1
                            type: string
                          caSecret:
                            description: Secret with `ca.crt`, the CA that verifies the endpoint.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          credentialsSecret:
                            description: |-
                              Secret with `accessKeyId`, `secretAccessKey` and optionally `sessionToken`. Defaults to the pod's workload
                              identity.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          endpoint:
                            description: Endpoint URL of an S3-compatible service. With `http://`, the connection isn't encrypted.
                            maxLength: 255
                            nullable: true
                            pattern: ^https?://
                            type: string
                          region:
                            description: Region of the bucket. Defaults to the variable `AWS_REGION` of the pod, or to `us-east-1`.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          serverSideEncryption:
                            description: Server-side encryption (SSE).
                            nullable: true
                            properties:
                              algorithm:
                                description: '`AES256` uses S3-managed keys (SSE-S3). The others use the KMS key `keyId`.'
                                enum:
                                - AES256
                                - aws:kms
                                - aws:kms:dsse
                                type: string
                              keyId:
                                description: ID of the KMS key.
                                maxLength: 2048
                                minLength: 1
                                nullable: true
                                type: string
                            required:
                            - algorithm
                            type: object
                            x-kubernetes-validations:
                            - message: serverSideEncryption.keyId is required for the KMS algorithms, and not allowed for AES256
                              rule: has(self.keyId) == (self.algorithm != 'AES256')
                          virtualHostedStyle:
                            default: false
                            description: |-
                              Uses virtual-hosted-style instead of path-style URLs. The bucket name is prepended to the host of `endpoint`,
                              unless `endpoint` contains it.
                            type: boolean
                        required:
                        - bucket
                        type: object
                      volume:
                        description: A PVC, which several pods mount in turn.
                        nullable: true
                        properties:
                          claimName:
                            description: Name of a PersistentVolumeClaim in this namespace.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - claimName
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: 'store: give one of s3, gcs, azure and volume'
                      rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.volume)].filter(given, given).size() == 1'
                    - message: 'store.prefix: use $, ( and ) only in $(NAMESPACE) and $(CLUSTER)'
                      rule: '!self.prefix.replace(''$(NAMESPACE)'', '''').replace(''$(CLUSTER)'', '''').matches(''[$()]'')'
                  worker:
                    default:
                      resources: {}
                    description: |-
                      Settings of the container that downloads the data. The service account, labels, annotations, variables and pull
                      Secrets default to those of the named EtcdBackupSchedule or EtcdBackup.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Additional annotations.
                        type: object
                      extraEnv:
                        description: |-
                          Additional environment variables, such as `HTTPS_PROXY` and `NO_PROXY`. The usual AWS, Google Cloud and Azure
                          variables also work.
                        items:
                          properties:
                            name:
                              type: string
                            value:
                              type: string
                            valueFrom:
                              properties:
                                configMapKeyRef:
                                  properties:
                                    key:
                                      type: string
                                    name:
                                      type: string
                                    optional:
                                      type: boolean
                                  required:
                                  - key
                                  - name
                                  type: object
                                fieldRef:
                                  properties:
                                    apiVersion:
                                      type: string
                                    fieldPath:
                                      type: string
                                  required:
                                  - fieldPath
                                  type: object
                                resourceFieldRef:
                                  properties:
                                    containerName:
                                      type: string
                                    divisor:
                                      nullable: true
                                      x-kubernetes-int-or-string: true
                                    resource:
                                      type: string
                                  required:
                                  - resource
                                  type: object
                                secretKeyRef:
                                  properties:
                                    key:
                                      type: string
                                    name:
                                      type: string
                                    optional:
                                      type: boolean
                                  required:
                                  - key
                                  - name
                                  type: object
                              type: object
                          required:
                          - name
                          type: object
                        maxItems: 64
                        type: array
                      imagePullSecrets:
                        description: |-
                          Secrets with the credentials for pulling the operator's image. Defaults to `registry.pullSecrets` of the
                          operator's chart.
                        items:
                          description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                          properties:
                            name:
                              description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                              type: string
                          required:
                          - name
                          type: object
                        maxItems: 8
                        type: array
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional labels. The operator's own labels take precedence.
                        type: object
                      nodeSelector:
                        additionalProperties:
                          type: string
                        description: Labels that a node must have to run the pod.
                        type: object
                      priorityClassName:
                        description: Priority class of the pod.
                        maxLength: 253
                        nullable: true
                        type: string
                      resources:
                        default: {}
                        description: CPU and memory requests and limits of the container. 64 MiB of memory is enough.
                        properties:
                          claims:
                            items:
                              properties:
                                name:
                                  type: string
                                request:
                                  type: string
                              required:
                              - name
                              type: object
                            type: array
                          limits:
                            additionalProperties:
                              maxItems: 0
                              maxProperties: 0
                              not:
                                enum:
                                - true
                                - false
                                - []
                                - {}
                              pattern: ^[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                              x-kubernetes-preserve-unknown-fields: true
                            type: object
                          requests:
                            additionalProperties:
                              maxItems: 0
                              maxProperties: 0
                              not:
                                enum:
                                - true
                                - false
                                - []
                                - {}
                              pattern: ^[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                              x-kubernetes-preserve-unknown-fields: true
                            type: object
                        type: object
                      serviceAccountName:
                        description: ServiceAccount of the pod, for example for workload identity at the object store.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      spoolClass:
                        description: StorageClass of an ephemeral PVC for the snapshot. If unset, an emptyDir is used.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      spoolSize:
                        description: |-
                          Size limit of the scratch volume that holds one snapshot: an emptyDir, or an ephemeral PVC if `spoolClass` is
                          set. By default, an emptyDir has no limit, and a PVC has 8Gi, doubled until the snapshot fits.
                        maxLength: 32
                        minLength: 1
                        nullable: true
                        pattern: ^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$
                        type: string
                      tolerations:
                        description: Node taints that the pod tolerates.
                        items:
                          properties:
                            effect:
                              type: string
                            key:
                              type: string
                            operator:
                              type: string
                            tolerationSeconds:
                              format: int64
                              type: integer
                            value:
                              type: string
                          type: object
                        maxItems: 32
                        type: array
                    type: object
                type: object
                x-kubernetes-validations:
                - message: give either scheduleName, backupName or store
                  rule: '[has(self.scheduleName), has(self.backupName), has(self.store)].filter(given, given).size() == 1'
                - message: 'snapshot is the name of a file in store: leave out backupName, select and encryption'
                  rule: '!has(self.snapshot) || (has(self.store) && !has(self.select) && !has(self.encryption))'
                - message: 'select.id needs store: an EtcdBackup has its own id'
                  rule: '!has(self.backupName) || !has(self.select) || !has(self.select.id)'
              undo:
                description: Brings one prefix back while the cluster serves, instead of replacing all data. Immutable.
                nullable: true
                properties:
                  allowOtherCluster:
                    default: false
                    description: Accepts a backup with another cluster ID, such as one from before a full restore.
                    type: boolean
                  deleteAdded:
                    default: false
                    description: Deletes the keys that didn't exist in the last good state.
                    type: boolean
                  expiredLeases:
                    default: Skip
                    description: What happens to keys whose lease has expired.
                    enum:
                    - Skip
                    - Detach
                    type: string
                  liveLeases:
                    default: Keep
                    description: What happens to keys that have a live lease, or would get one back, such as locks.
                    enum:
                    - Keep
                    - Overwrite
                    type: string
                  newer:
                    default: Keep
                    description: What happens to keys with newer changes.
                    enum:
                    - Keep
                    - Overwrite
                    type: string
                  origin:
                    description: The backup with the last good state. `bumpRevision` has no effect here.
                    properties:
                      backupName:
                        description: Name of an EtcdBackup in this namespace.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      bumpRevision:
                        default: 1000000000
                        description: |-
                          Number added to the backup's revision, so that it exceeds every revision that clients have seen. All lower
                          revisions are marked compacted, which forces watchers and caches to resync. 0 keeps the backup's revision.
                        format: int64
                        maximum: 1000000000000.0
                        minimum: 0.0
                        type: integer
                      encryption:
                        description: Key that decrypts the backups in `store`.
                        nullable: true
                        properties:
                          allowPlaintext:
                            description: |-
                              Writes unencrypted backups and changes to a store that has encrypted ones. Without it, such a store needs
                              `recipients`. It has no effect on a restore.
                            nullable: true
                            type: boolean
                          identitySecret:
                            description: |-
                              Secret with `identity`, a private key (`AGE-SECRET-KEY-…`). It is needed to restore encrypted backups. With it,
                              new backups are verified by decrypting them; without it, by their checksums.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          recipients:
                            description: age public keys (`age1…`). Any matching private key decrypts the backups. If empty, backups aren't encrypted.
                            items:
                              maxLength: 128
                              pattern: ^age1[0-9a-z]+$
                              type: string
                            maxItems: 16
                            type: array
                        type: object
                        x-kubernetes-validations:
                        - message: 'encryption: give recipients to encrypt, or identitySecret to decrypt'
                          rule: (has(self.recipients) && self.recipients.size() > 0) || has(self.identitySecret) || has(self.allowPlaintext)
                        - message: 'encryption: give either recipients or allowPlaintext'
                          rule: '!has(self.allowPlaintext) || !self.allowPlaintext || !has(self.recipients) || self.recipients.size() == 0'
                      scheduleName:
                        description: Name of an EtcdBackupSchedule in this namespace, whose store, key and identity are used.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      select:
                        description: |-
                          Selects the backup, and the target for point-in-time recovery (PITR). Defaults to the last recorded state
                          in the store, or to the backup that `backupName` names.
                        nullable: true
                        properties:
                          id:
                            description: ID of the backup in the store, such as `20261128T050000Z-4f3a9c1e`.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          latest:
                            description: Restores the latest state in the store, including all recorded changes.
                            nullable: true
                            type: boolean
                          revision:
                            description: Last revision to restore. A revision between two backups requires continuous backup to have been running.
                            format: int64
                            minimum: 1.0
                            nullable: true
                            type: integer
                          time:
                            description: Target time for point-in-time recovery (PITR), by the clock of the continuous backup's recorder pod.
                            format: date-time
                            nullable: true
                            pattern: ([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: 'select: give either revision or time, or latest'
                          rule: '[has(self.revision), has(self.time), has(self.latest) && self.latest].filter(given, given).size() <= 1'
                        - message: 'select.time: give a time that has passed, or leave it out for the latest state'
                          rule: '!has(self.time) || self.time < timestamp(''9999-01-01T00:00:00Z'')'
                      snapshot:
                        description: |-
                          Restores a file written by `etcdctl snapshot save` instead of a backup. The path is relative to the prefix of
                          `store`. Not supported in an EtcdRestore.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      store:
                        description: |-
                          Backup store, for restoring without an EtcdBackup. `$(CLUSTER)` in `prefix` expands to this cluster's name, so
                          spell out the name of the backed-up cluster instead.
                        nullable: true
                        properties:
                          azure:
                            description: Azure Blob Storage.
                            nullable: true
                            properties:
                              account:
                                description: Name of the storage account.
                                maxLength: 255
                                minLength: 1
                                type: string
                              container:
                                description: Name of the container.
                                maxLength: 255
                                minLength: 1
                                type: string
                              credentialsSecret:
                                description: |-
                                  Secret with `accountKey`, or with `clientId`, `clientSecret` and `tenantId`. Defaults to the pod's workload
                                  identity.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              endpoint:
                                description: |-
                                  URL of the account's blobs, if the account isn't in Azure's public cloud, such as
                                  `https://ACCOUNT.blob.core.usgovcloudapi.net`.
                                maxLength: 255
                                nullable: true
                                pattern: ^https://
                                type: string
                            required:
                            - account
                            - container
                            type: object
                          gcs:
                            description: Google Cloud Storage.
                            nullable: true
                            properties:
                              bucket:
                                description: Name of the bucket.
                                maxLength: 255
                                minLength: 1
                                type: string
                              credentialsSecret:
                                description: Secret with `credentials.json`, the key of a service account. Defaults to the pod's workload identity.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                            required:
                            - bucket
                            type: object
                          prefix:
                            default: $(NAMESPACE)/$(CLUSTER)
                            description: |-
                              Key prefix in the bucket or container, or directory in the PVC. `$(NAMESPACE)` and `$(CLUSTER)` expand to the
                              cluster's namespace and name.
                            maxLength: 512
                            pattern: ^/?([A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*(/[A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*)*/?)?$
                            type: string
                          s3:
                            description: Amazon S3 or an S3-compatible service.
                            nullable: true
                            properties:
                              bucket:
                                description: Name of the bucket.
                                maxLength: 255
                                minLength: 1
                                type: string
                              caSecret:
                                description: Secret with `ca.crt`, the CA that verifies the endpoint.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              credentialsSecret:
                                description: |-
                                  Secret with `accessKeyId`, `secretAccessKey` and optionally `sessionToken`. Defaults to the pod's workload
                                  identity.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              endpoint:
                                description: Endpoint URL of an S3-compatible service. With `http://`, the connection isn't encrypted.
                                maxLength: 255
                                nullable: true
                                pattern: ^https?://
                                type: string
                              region:
                                description: Region of the bucket. Defaults to the variable `AWS_REGION` of the pod, or to `us-east-1`.
                                maxLength: 64
                                minLength: 1
                                nullable: true
                                type: string
                              serverSideEncryption:
                                description: Server-side encryption (SSE).
                                nullable: true
                                properties:
                                  algorithm:
                                    description: '`AES256` uses S3-managed keys (SSE-S3). The others use the KMS key `keyId`.'
                                    enum:
                                    - AES256
                                    - aws:kms
                                    - aws:kms:dsse
                                    type: string
                                  keyId:
                                    description: ID of the KMS key.
                                    maxLength: 2048
                                    minLength: 1
                                    nullable: true
                                    type: string
                                required:
                                - algorithm
                                type: object
                                x-kubernetes-validations:
                                - message: serverSideEncryption.keyId is required for the KMS algorithms, and not allowed for AES256
                                  rule: has(self.keyId) == (self.algorithm != 'AES256')
                              virtualHostedStyle:
                                default: false
                                description: |-
                                  Uses virtual-hosted-style instead of path-style URLs. The bucket name is prepended to the host of `endpoint`,
                                  unless `endpoint` contains it.
                                type: boolean
                            required:
                            - bucket
                            type: object
                          volume:
                            description: A PVC, which several pods mount in turn.
                            nullable: true
                            properties:
                              claimName:
                                description: Name of a PersistentVolumeClaim in this namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - claimName
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: 'store: give one of s3, gcs, azure and volume'
                          rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.volume)].filter(given, given).size() == 1'
                        - message: 'store.prefix: use $, ( and ) only in $(NAMESPACE) and $(CLUSTER)'
                          rule: '!self.prefix.replace(''$(NAMESPACE)'', '''').replace(''$(CLUSTER)'', '''').matches(''[$()]'')'
                      worker:
                        default:
                          resources: {}
                        description: |-
                          Settings of the container that downloads the data. The service account, labels, annotations, variables and pull
                          Secrets default to those of the named EtcdBackupSchedule or EtcdBackup.
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            description: Additional annotations.
                            type: object
                          extraEnv:
                            description: |-
                              Additional environment variables, such as `HTTPS_PROXY` and `NO_PROXY`. The usual AWS, Google Cloud and Azure
                              variables also work.
                            items:
                              properties:
                                name:
                                  type: string
                                value:
                                  type: string
                                valueFrom:
                                  properties:
                                    configMapKeyRef:
                                      properties:
                                        key:
                                          type: string
                                        name:
                                          type: string
                                        optional:
                                          type: boolean
                                      required:
                                      - key
                                      - name
                                      type: object
                                    fieldRef:
                                      properties:
                                        apiVersion:
                                          type: string
                                        fieldPath:
                                          type: string
                                      required:
                                      - fieldPath
                                      type: object
                                    resourceFieldRef:
                                      properties:
                                        containerName:
                                          type: string
                                        divisor:
                                          nullable: true
                                          x-kubernetes-int-or-string: true
                                        resource:
                                          type: string
                                      required:
                                      - resource
                                      type: object
                                    secretKeyRef:
                                      properties:
                                        key:
                                          type: string
                                        name:
                                          type: string
                                        optional:
                                          type: boolean
                                      required:
                                      - key
                                      - name
                                      type: object
                                  type: object
                              required:
                              - name
                              type: object
                            maxItems: 64
                            type: array
                          imagePullSecrets:
                            description: |-
                              Secrets with the credentials for pulling the operator's image. Defaults to `registry.pullSecrets` of the
                              operator's chart.
                            items:
                              description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                              properties:
                                name:
                                  description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                                  type: string
                              required:
                              - name
                              type: object
                            maxItems: 8
                            type: array
                          labels:
                            additionalProperties:
                              type: string
                            description: Additional labels. The operator's own labels take precedence.
                            type: object
                          nodeSelector:
                            additionalProperties:
                              type: string
                            description: Labels that a node must have to run the pod.
                            type: object
                          priorityClassName:
                            description: Priority class of the pod.
                            maxLength: 253
                            nullable: true
                            type: string
                          resources:
                            default: {}
                            description: CPU and memory requests and limits of the container. 64 MiB of memory is enough.
                            properties:
                              claims:
                                items:
                                  properties:
                                    name:
                                      type: string
                                    request:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                type: array
                              limits:
                                additionalProperties:
                                  maxItems: 0
                                  maxProperties: 0
                                  not:
                                    enum:
                                    - true
                                    - false
                                    - []
                                    - {}
                                  pattern: ^[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                                  x-kubernetes-preserve-unknown-fields: true
                                type: object
                              requests:
                                additionalProperties:
                                  maxItems: 0
                                  maxProperties: 0
                                  not:
                                    enum:
                                    - true
                                    - false
                                    - []
                                    - {}
                                  pattern: ^[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                                  x-kubernetes-preserve-unknown-fields: true
                                type: object
                            type: object
                          serviceAccountName:
                            description: ServiceAccount of the pod, for example for workload identity at the object store.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          spoolClass:
                            description: StorageClass of an ephemeral PVC for the snapshot. If unset, an emptyDir is used.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          spoolSize:
                            description: |-
                              Size limit of the scratch volume that holds one snapshot: an emptyDir, or an ephemeral PVC if `spoolClass` is
                              set. By default, an emptyDir has no limit, and a PVC has 8Gi, doubled until the snapshot fits.
                            maxLength: 32
                            minLength: 1
                            nullable: true
                            pattern: ^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$
                            type: string
                          tolerations:
                            description: Node taints that the pod tolerates.
                            items:
                              properties:
                                effect:
                                  type: string
                                key:
                                  type: string
                                operator:
                                  type: string
                                tolerationSeconds:
                                  format: int64
                                  type: integer
                                value:
                                  type: string
                              type: object
                            maxItems: 32
                            type: array
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: give either scheduleName, backupName or store
                      rule: '[has(self.scheduleName), has(self.backupName), has(self.store)].filter(given, given).size() == 1'
                    - message: 'snapshot is the name of a file in store: leave out backupName, select and encryption'
                      rule: '!has(self.snapshot) || (has(self.store) && !has(self.select) && !has(self.encryption))'
                    - message: 'select.id needs store: an EtcdBackup has its own id'
                      rule: '!has(self.backupName) || !has(self.select) || !has(self.select.id)'
                  prefix:
                    description: Prefix of the keys. No other key is changed.
                    maxLength: 1024
                    minLength: 1
                    pattern: ^[^\x00]*$
                    type: string
                  until:
                    description: |-
                      End of the mistake. Changes up to it are reverted, and later ones count as newer. Without it, missing keys are
                      recreated, and keys with another value count as newer.
                    nullable: true
                    properties:
                      revision:
                        description: Last revision to revert.
                        format: int64
                        minimum: 1.0
                        nullable: true
                        type: integer
                      time:
                        description: Time of the last change to revert, by the clock of the continuous backup's recorder pod.
                        format: date-time
                        nullable: true
                        pattern: ([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'undo.until: give either revision or time'
                      rule: has(self.revision) != has(self.time)
                    - message: 'undo.until.time: give a time that has passed'
                      rule: '!has(self.time) || self.time < timestamp(''9999-01-01T00:00:00Z'')'
                required:
                - origin
                - prefix
                type: object
                x-kubernetes-validations:
                - message: 'undo.origin.snapshot: create another cluster from the snapshot file, and take a backup of that'
                  rule: '!has(self.origin.snapshot)'
                - message: 'undo.origin.select.latest: the latest state contains the mistake; give the last good time or revision'
                  rule: '!has(self.origin.select) || !has(self.origin.select.latest) || !self.origin.select.latest'
                - message: undo.until needs the last good time or revision in undo.origin.select
                  rule: '!has(self.until) || (has(self.origin.select) && (has(self.origin.select.time) || has(self.origin.select.revision)))'
                - message: 'undo: give either until or deleteAdded; until deletes the keys that the mistake created'
                  rule: '!has(self.until) || !self.deleteAdded'
            required:
            - clusterName
            type: object
            x-kubernetes-validations:
            - message: 'origin.snapshot: a snapshot file can''t be checked beforehand; create another cluster from it, and take a backup of that'
              rule: '!has(self.origin) || !has(self.origin.snapshot)'
            - message: 'an EtcdRestore''s cluster and origin can''t be changed: delete it and create a new one'
              rule: self.clusterName == oldSelf.clusterName && has(self.origin) == has(oldSelf.origin) && (!has(self.origin) || self.origin == oldSelf.origin)
            - message: give either origin, which replaces all data, or undo, which brings one prefix back
              rule: has(self.origin) != has(self.undo)
            - message: confirm belongs to origin, and confirmUndo to undo
              rule: 'has(self.undo) ? !has(self.confirm) : !has(self.confirmUndo)'
            - message: 'an EtcdRestore''s undo can''t be changed: delete it and create a new one'
              rule: has(self.undo) == has(oldSelf.undo) && (!has(self.undo) || self.undo == oldSelf.undo)
          status:
            default:
              observedGeneration: -1
            description: Progress and result of a restore.
            nullable: true
            properties:
              conditions:
                description: Conditions of the restore.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              databaseSize:
                description: Size of the restored database.
                nullable: true
                type: string
              finished:
                description: Time at which all new members were ready, or an undo was complete.
                format: date-time
                nullable: true
                type: string
              message:
                description: Human-readable progress, or what blocks the restore and how to fix it.
                nullable: true
                type: string
              observedGeneration:
                description: The `metadata.generation` that this status reflects.
                format: int64
                nullable: true
                type: integer
              phase:
                description: Phase of the restore.
                enum:
                - Completed
                - Pending
                - Checking
                - Restoring
                - Failed
                nullable: true
                type: string
              restored:
                description: The restored data.
                nullable: true
                properties:
                  bumpedTo:
                    description: Revision of the new cluster after `bumpRevision` was added.
                    format: int64
                    nullable: true
                    type: integer
                  clusterId:
                    description: |-
                      ID of the cluster that the data is from, in hexadecimal. Empty for a snapshot file, which doesn't contain the
                      ID.
                    nullable: true
                    type: string
                  id:
                    description: ID of the backup in its store. Empty if the data isn't from a backup.
                    nullable: true
                    type: string
                  revision:
                    description: Newest revision of the restored data.
                    format: int64
                    type: integer
                  time:
                    description: Time up to which changes were restored, as RFC 3339. Empty if it isn't known.
                    nullable: true
                    type: string
                required:
                - revision
                type: object
              source:
                description: JSON copy of the EtcdBackup, saved when the download started, so that the restore survives its deletion.
                nullable: true
                type: string
              started:
                description: Time at which the shutdown of the old members started, or an undo started to write.
                format: date-time
                nullable: true
                type: string
              undo:
                description: What `spec.undo` would change or, once it is complete, has changed.
                nullable: true
                properties:
                  added:
                    description: Number of keys that are left alone although they didn't exist then.
                    format: int64
                    type: integer
                  backup:
                    description: ID of the backup in the store.
                    type: string
                  clusterRevision:
                    description: Revision of the cluster at the comparison. Keys that were put after the preview are never touched.
                    format: int64
                    type: integer
                  deleted:
                    description: Number of keys that are deleted.
                    format: int64
                    type: integer
                  expired:
                    description: Number of keys that are left alone because their lease has expired.
                    format: int64
                    type: integer
                  leased:
                    description: Number of keys that are left alone because of a live lease.
                    format: int64
                    nullable: true
                    type: integer
                  newer:
                    description: Number of keys that are left alone because they have newer changes.
                    format: int64
                    type: integer
                  recreated:
                    description: Number of missing keys that are recreated.
                    format: int64
                    type: integer
                  reverted:
                    description: Number of keys that get their earlier value.
                    format: int64
                    type: integer
                  revision:
                    description: Revision of the last good state.
                    format: int64
                    type: integer
                  unchanged:
                    description: Number of keys that don't differ.
                    format: int64
                    type: integer
                required:
                - added
                - backup
                - clusterRevision
                - deleted
                - expired
                - newer
                - recreated
                - reverted
                - revision
                - unchanged
                type: object
              warning:
                description: What the restored data may lack, such as recorded changes that `select` has left out.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: EtcdRestore
        type: object
    served: true
    storage: true
    subresources:
      status: {}
