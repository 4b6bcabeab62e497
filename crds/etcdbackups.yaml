apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdbackups.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - all
    kind: EtcdBackup
    plural: etcdbackups
    shortNames:
    - eb
    singular: etcdbackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterName
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.revision
      name: Revision
      type: integer
    - description: Size in the backup store
      jsonPath: .status.storedSize
      name: Size
      type: string
    - jsonPath: .status.finished
      name: Finished
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.id
      name: Id
      priority: 1
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One backup of an EtcdCluster.
        properties:
          spec:
            description: An on-demand backup of a cluster. `clusterName`, `store`, `compression` and `encryption` are immutable.
            properties:
              clusterName:
                description: Name of the EtcdCluster to back up, in this namespace.
                maxLength: 40
                minLength: 1
                type: string
              compression:
                default: Zstd
                description: Compression algorithm.
                enum:
                - Zstd
                - None
                type: string
              deadlineSeconds:
                default: 3600
                description: Timeout for the backup including retries, in seconds. Five minutes are added for each GiB of the database.
                format: int64
                maximum: 604800.0
                minimum: 10.0
                type: integer
              deletionPolicy:
                default: Retain
                description: Whether the backup stays in the store when this resource is deleted.
                enum:
                - Retain
                - Delete
                type: string
              encryption:
                description: Client-side encryption, applied before the backup leaves the pod.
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
              retries:
                default: 5
                description: Number of retries after a failed attempt.
                format: int32
                maximum: 20.0
                minimum: 0.0
                type: integer
              store:
                description: Where the backup is stored.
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
                description: Settings of the pod that takes the backup.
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
            required:
            - clusterName
            - store
            type: object
            x-kubernetes-validations:
            - message: 'a backup''s cluster, store, compression and encryption can''t be changed: create a new EtcdBackup'
              rule: self.clusterName == oldSelf.clusterName && self.store == oldSelf.store && self.compression == oldSelf.compression && has(self.encryption) == has(oldSelf.encryption) && (!has(self.encryption) || self.encryption == oldSelf.encryption)
          status:
            default:
              observedGeneration: -1
            description: Progress and result of a backup.
            nullable: true
            properties:
              catalogue:
                description: Summary of the store's backups when this one finished.
                nullable: true
                properties:
                  count:
                    description: Number of backups.
                    format: int64
                    type: integer
                  liveTimelines:
                    description: Number of timelines in the store that no recovery has replaced.
                    format: int64
                    nullable: true
                    type: integer
                  oldest:
                    description: ID of the oldest backup.
                    type: string
                  pruned:
                    description: IDs of the backups that this one's retention has deleted. A long list is cut short.
                    items:
                      type: string
                    type: array
                  storedSize:
                    description: Total size of all backups.
                    type: string
                required:
                - count
                - oldest
                - storedSize
                type: object
              clusterId:
                description: ID of the cluster, in hexadecimal.
                nullable: true
                type: string
              conditions:
                description: Conditions of the backup.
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
                description: Size of the database.
                nullable: true
                type: string
              durationSeconds:
                description: Seconds from `started` to `finished`.
                format: int64
                nullable: true
                type: integer
              failedTries:
                default: 0
                description: Number of pods that failed.
                format: int32
                type: integer
              finished:
                description: Time at which the backup was complete and verified.
                format: date-time
                nullable: true
                type: string
              hashCompactRevision:
                description: Compact revision at which `hashKv` was computed. The hash depends on it.
                format: int64
                nullable: true
                type: integer
              hashKv:
                description: HashKV of the snapshot at `revision`. It matched the member's, unless `message` says otherwise.
                format: int64
                nullable: true
                type: integer
              id:
                description: ID of the backup in the store.
                nullable: true
                type: string
              keys:
                description: Number of stored key versions, including tombstones.
                format: int64
                nullable: true
                type: integer
              location:
                description: Location of the backup.
                nullable: true
                type: string
              message:
                description: Human-readable progress, or what blocks the backup and how to fix it.
                nullable: true
                type: string
              observedGeneration:
                description: The `metadata.generation` that this status reflects.
                format: int64
                nullable: true
                type: integer
              phase:
                description: Phase of the backup.
                enum:
                - Running
                - Pending
                - Completed
                - Failed
                nullable: true
                type: string
              revision:
                description: Newest revision in the backup.
                format: int64
                nullable: true
                type: integer
              sha256:
                description: SHA-256 of the database.
                nullable: true
                type: string
              started:
                description: Time at which the first pod was created.
                format: date-time
                nullable: true
                type: string
              storedSize:
                description: Size of the backup in the store.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: EtcdBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
