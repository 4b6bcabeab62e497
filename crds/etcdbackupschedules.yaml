apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdbackupschedules.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - all
    kind: EtcdBackupSchedule
    plural: etcdbackupschedules
    shortNames:
    - ebs
    singular: etcdbackupschedule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterName
      name: Cluster
      type: string
    - jsonPath: .spec.schedule
      name: Schedule
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.backups
      name: Backups
      type: integer
    - description: The last successful backup
      jsonPath: .status.lastSuccess.finished
      name: Last
      type: date
    - description: Whether changes between backups are recorded
      jsonPath: .status.recorder.phase
      name: Changes
      type: string
    - jsonPath: .status.nextTime
      name: Next
      type: string
    - description: The newest state that can be restored
      jsonPath: .status.recoveryPoint
      name: Recovery-Point
      priority: 1
      type: date
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Backups of an EtcdCluster on a schedule.
        properties:
          spec:
            description: Scheduled backups of a cluster, with their retention policy.
            properties:
              clusterName:
                description: Name of the EtcdCluster to back up, in this namespace. Immutable.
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
              concurrencyPolicy:
                default: Forbid
                description: Policy for a backup that is due while the previous one is still running.
                enum:
                - Forbid
                - Replace
                type: string
              deadlineSeconds:
                default: 3600
                description: Timeout for each backup including retries, in seconds. Five minutes are added for each GiB of the database.
                format: int64
                maximum: 604800.0
                minimum: 10.0
                type: integer
              encryption:
                description: Client-side encryption, applied before a backup leaves the pod.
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
              failedHistoryLimit:
                default: 3
                description: Number of failed EtcdBackups to keep for inspection.
                format: int32
                maximum: 100.0
                minimum: 0.0
                type: integer
              immediate:
                default: false
                description: |-
                  Whether to take a first backup as soon as the schedule is created. With `recorder`, or for a cluster with
                  `bootstrap.auto`, there always is one.
                type: boolean
              recorder:
                description: |-
                  Continuous backup for point-in-time recovery (PITR): a recorder pod uploads every change between backups, so
                  that any revision or time can be restored.
                nullable: true
                properties:
                  intervalMs:
                    default: 3000
                    description: |-
                      Upload interval in milliseconds. This is the recovery point objective (RPO): a disaster can lose the changes of
                      one interval.
                    format: int64
                    maximum: 3600000.0
                    minimum: 500.0
                    type: integer
                type: object
              rehearsal:
                description: 'Restore drills: scheduled test restores of the newest backup.'
                nullable: true
                properties:
                  deadlineSeconds:
                    default: 1800
                    description: Timeout for one restore drill, in seconds. Five minutes are added for each GiB of the database.
                    format: int64
                    maximum: 604800.0
                    minimum: 30.0
                    type: integer
                  schedule:
                    description: Five-field cron expression, in the schedule's time zone. `0 5 * * 0` is every Sunday at 05:00.
                    maxLength: 128
                    minLength: 1
                    type: string
                required:
                - schedule
                type: object
              retention:
                description: |-
                  Retention policy. A backup is kept if any rule matches it, and the newest is always kept. If unset, all backups
                  are kept.
                nullable: true
                properties:
                  keepFor:
                    description: Keeps backups that are younger than this, such as `12h` or `30d`.
                    maxLength: 16
                    nullable: true
                    pattern: ^([0-9]+[smhdw])+$
                    type: string
                  keepLast:
                    description: Number of newest backups to keep.
                    format: int64
                    maximum: 10000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: 'retention: give keepLast, keepFor or both'
                  rule: has(self.keepLast) || has(self.keepFor)
              retries:
                default: 5
                description: Number of retries after a failed attempt.
                format: int32
                maximum: 20.0
                minimum: 0.0
                type: integer
              schedule:
                description: |-
                  Five-field cron expression: minute, hour, day of month, month, day of week. `0 3 * * *` is daily at 03:00.
                  `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly` also work.
                maxLength: 128
                minLength: 1
                type: string
              startingDeadlineSeconds:
                default: 3600
                description: |-
                  Deadline in seconds for starting a backup that missed its scheduled time, for example during an operator outage.
                  Only the latest missed backup runs.
                format: int64
                maximum: 604800.0
                minimum: 10.0
                type: integer
              store:
                description: Where the backups are stored.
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
              suspend:
                default: false
                description: Suspends both scheduled and continuous backups.
                type: boolean
              timeZone:
                default: Etc/UTC
                description: Time zone of the schedule, such as `Europe/Berlin`.
                maxLength: 64
                minLength: 1
                type: string
              worker:
                default:
                  resources: {}
                description: Settings of the pods that take the backups.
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
            - schedule
            - store
            type: object
            x-kubernetes-validations:
            - message: 'clusterName can''t be changed: create a new schedule'
              rule: self.clusterName == oldSelf.clusterName
          status:
            default:
              observedGeneration: -1
            description: State of a backup schedule.
            nullable: true
            properties:
              backedUpClusterId:
                description: ID of the cluster in `lastSuccess`.
                nullable: true
                type: string
              backedUpStoreHash:
                description: Hash of the store and the recipients of `lastSuccess`.
                nullable: true
                type: string
              backupNeededSince:
                description: Since when the store lacks a backup of this cluster with these recipients.
                format: date-time
                nullable: true
                type: string
              backups:
                default: 0
                description: Number of backups in the store.
                format: int64
                type: integer
              conditions:
                description: Conditions of the schedule.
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
              consecutiveFailures:
                default: 0
                description: Number of backups that failed since the last successful one.
                format: int32
                type: integer
              lastFailure:
                description: The last failed backup.
                nullable: true
                properties:
                  message:
                    description: Reason for the failure.
                    type: string
                  name:
                    description: Name of the EtcdBackup.
                    type: string
                  time:
                    description: Time of the failure.
                    format: date-time
                    type: string
                required:
                - message
                - name
                - time
                type: object
              lastSuccess:
                description: The last successful backup.
                nullable: true
                properties:
                  durationSeconds:
                    description: Duration of the backup in seconds.
                    format: int64
                    type: integer
                  finished:
                    description: Time at which the backup was complete and verified.
                    format: date-time
                    type: string
                  id:
                    description: ID of the backup in the store.
                    type: string
                  name:
                    description: Name of the EtcdBackup.
                    type: string
                  revision:
                    description: Newest revision in the backup.
                    format: int64
                    type: integer
                  storedSize:
                    description: Size of the backup in the store.
                    type: string
                required:
                - durationSeconds
                - finished
                - id
                - name
                - revision
                - storedSize
                type: object
              lastTime:
                description: Due time of the last backup that was started or skipped.
                format: date-time
                nullable: true
                type: string
              liveTimelines:
                description: Number of timelines in the store that no recovery has replaced. With more than one, a restore waits for a choice.
                format: int64
                nullable: true
                type: integer
              message:
                description: Human-readable progress, or what blocks backups and how to fix it.
                nullable: true
                type: string
              nextTime:
                description: Due time of the next backup, as RFC 3339.
                nullable: true
                type: string
              observedGeneration:
                description: The `metadata.generation` that this status reflects.
                format: int64
                nullable: true
                type: integer
              phase:
                description: Phase of the schedule.
                enum:
                - Running
                - Suspended
                - Waiting
                - Failing
                - Invalid
                nullable: true
                type: string
              recorder:
                description: State of continuous backup.
                nullable: true
                properties:
                  gap:
                    description: |-
                      Revisions that were not recorded and can't be restored. The operator takes a backup immediately to close the
                      gap.
                    nullable: true
                    properties:
                      after:
                        description: Last recorded revision before the gap.
                        format: int64
                        type: integer
                      resumedAt:
                        description: Revision at which recording resumed.
                        format: int64
                        type: integer
                      why:
                        description: Reason for the gap.
                        type: string
                    required:
                    - after
                    - resumedAt
                    - why
                    type: object
                  message:
                    description: Problem that prevents the recorder from recording.
                    nullable: true
                    type: string
                  phase:
                    description: Phase of the recorder.
                    enum:
                    - Starting
                    - Recording
                    - Behind
                    - Waiting
                    type: string
                required:
                - phase
                type: object
              recoveryPoint:
                description: 'Time of the newest state that can be restored: the last backup or, to the minute, the last recorded change.'
                format: date-time
                nullable: true
                type: string
              rehearsal:
                description: The last restore drill.
                nullable: true
                properties:
                  backup:
                    description: Name of the EtcdBackup that is restored.
                    type: string
                  due:
                    description: Time at which the restore drill was due.
                    format: date-time
                    type: string
                  finished:
                    description: Time at which the restore drill ended.
                    format: date-time
                    nullable: true
                    type: string
                  lastPassed:
                    description: Time at which the last successful restore drill ended.
                    format: date-time
                    nullable: true
                    type: string
                  message:
                    description: Result of the restore drill.
                    nullable: true
                    type: string
                  phase:
                    description: Phase of the restore drill.
                    enum:
                    - Running
                    - Passed
                    - Failed
                    type: string
                  started:
                    description: Time at which the restore drill started.
                    format: date-time
                    type: string
                required:
                - backup
                - due
                - phase
                - started
                type: object
              settingsHash:
                description: |-
                  Hash of the spec's and the Secrets' versions, and of the cluster's ID. If it changes after a failure, a backup
                  starts at once.
                nullable: true
                type: string
              storedSize:
                description: Total size of all backups in the store.
                nullable: true
                type: string
              successes:
                default: 0
                description: Number of successful backups since the schedule was created.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: EtcdBackupSchedule
        type: object
        x-kubernetes-validations:
        - message: a schedule's name may have 40 characters at most, because backups' names begin with it
          rule: size(self.metadata.name) <= 40
    served: true
    storage: true
    subresources:
      status: {}
