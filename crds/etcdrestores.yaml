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
        description: Replaces the data of an EtcdCluster by that of a backup.
        properties:
          spec:
            description: |-
              Replaces all members of a cluster by new ones with the data of a backup. Later writes are lost, except for the copies in the old
              members' volumes.
            properties:
              clusterName:
                description: Name of an EtcdCluster in this namespace.
                maxLength: 40
                minLength: 1
                type: string
              confirm:
                description: The cluster's `status.clusterId`. It confirms that the data of this cluster may be replaced; without it nothing happens.
                maxLength: 16
                minLength: 1
                nullable: true
                type: string
              oldVolumes:
                default: Retain
                description: Whether the old members' volumes are kept or deleted once all new members serve.
                enum:
                - Retain
                - Delete
                type: string
              origin:
                description: Source of the data.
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
                      Number added to the backup's revision, so that it exceeds every revision that clients have seen. All lower revisions count as
                      compacted, which makes watchers and caches start again. 0 keeps the backup's revision.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    type: integer
                  encryption:
                    description: Key that decrypts the backups in `store`.
                    nullable: true
                    properties:
                      identitySecret:
                        description: |-
                          Secret with `identity`, a private key (`AGE-SECRET-KEY-…`). It is needed to restore encrypted backups. With it, new backups are
                          verified by decrypting them; without it, by their checksums.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      recipients:
                        description: |-
                          Public keys (`age1…`). The private key of any one of them can decrypt the backups. Without public keys, the backups aren't
                          encrypted.
                        items:
                          maxLength: 128
                          pattern: ^age1[0-9a-z]+$
                          type: string
                        maxItems: 16
                        type: array
                    type: object
                    x-kubernetes-validations:
                    - message: 'encryption: give recipients to encrypt, or identitySecret to decrypt'
                      rule: self.recipients.size() > 0 || has(self.identitySecret)
                  select:
                    description: Backup to restore, and the point up to which it is restored. Defaults to the newest backup.
                    nullable: true
                    properties:
                      id:
                        description: Id of the backup in the store, such as `20261128T050000Z-4f3a9c1e`.
                        maxLength: 64
                        minLength: 1
                        nullable: true
                        type: string
                      revision:
                        description: Last revision to restore. A revision between two backups can be restored only if a recorder was running.
                        format: int64
                        minimum: 1.0
                        nullable: true
                        type: integer
                      time:
                        description: Time up to which changes are restored, by the clock of the recorder.
                        format: date-time
                        nullable: true
                        pattern: ([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'select: give either revision or time'
                      rule: '[has(self.revision), has(self.time)].filter(given, given).size() <= 1'
                    - message: 'select.time: give a time that has passed, or leave it out for the newest backup'
                      rule: '!has(self.time) || self.time < timestamp(''9999-01-01T00:00:00Z'')'
                  snapshot:
                    description: |-
                      File below the prefix of `store` that `etcdctl snapshot save` of any etcd has written, to restore in place of a backup. An
                      EtcdRestore can't use it.
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  store:
                    description: |-
                      Store of the backup, for use without an EtcdBackup. `$(CLUSTER)` in `prefix` stands for this cluster: write the name of the
                      backed-up cluster in its place.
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
                            description: Secret with `accountKey`, or with `clientId`, `clientSecret` and `tenantId`. Defaults to the identity of the pod.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          endpoint:
                            description: URL of the account's blobs, if the account isn't in Azure's public cloud, such as `https://ACCOUNT.blob.core.usgovcloudapi.net`.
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
                            description: Secret with `credentials.json`, the key of a service account. Defaults to the identity of the pod.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        required:
                        - bucket
                        type: object
                      prefix:
                        default: $(NAMESPACE)/$(CLUSTER)
                        description: Prefix of all names in the bucket, container or volume. `$(NAMESPACE)` and `$(CLUSTER)` stand for the cluster's namespace and name.
                        maxLength: 512
                        pattern: ^/?([A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*(/[A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*)*/?)?$
                        type: string
                      s3:
                        description: Amazon S3, or another service with the same protocol.
                        nullable: true
                        properties:
                          bucket:
                            description: Name of the bucket.
                            maxLength: 255
                            minLength: 1
                            type: string
                          caSecret:
                            description: Secret with `ca.crt`, the certificate authority of the service.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          credentialsSecret:
                            description: Secret with `accessKeyId`, `secretAccessKey` and optionally `sessionToken`. Defaults to the identity of the pod.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          endpoint:
                            description: URL of the service, if it isn't Amazon's. With `http://`, the connection isn't encrypted.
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
                            description: Encryption by the service.
                            nullable: true
                            properties:
                              algorithm:
                                description: Encryption algorithm. `AES256` uses the service's own key, the others a key of the key management service.
                                enum:
                                - AES256
                                - aws:kms
                                - aws:kms:dsse
                                type: string
                              keyId:
                                description: Id of the key in the key management service.
                                maxLength: 2048
                                minLength: 1
                                nullable: true
                                type: string
                            required:
                            - algorithm
                            type: object
                            x-kubernetes-validations:
                            - message: serverSideEncryption.keyId is required for the algorithms of the key service, and not allowed for AES256
                              rule: has(self.keyId) == (self.algorithm != 'AES256')
                          virtualHostedStyle:
                            default: false
                            description: Whether the bucket's name is part of the host name in URLs. It is added to `endpoint`, unless `endpoint` contains it.
                            type: boolean
                        required:
                        - bucket
                        type: object
                      volume:
                        description: A volume. Several pods mount it, one after another.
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
                    description: Container that fetches the data.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: More annotations.
                        type: object
                      extraEnv:
                        description: More environment variables, such as `HTTPS_PROXY` and `NO_PROXY`. Variables that the tools of Amazon, Google and Azure read work too.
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
                        description: Secrets with the credentials for pulling the operator's image. Defaults to `registry.pullSecrets` of the operator's chart.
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
                        description: More labels. The operator's own labels take precedence.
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
                        description: Resources of the container. 64 MiB of memory are enough.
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
                        description: Service account of the pod. It can give the pod an identity at the object store.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      spoolClass:
                        description: Storage class of a temporary volume for each snapshot. If not given, the snapshot is stored on the node's disk.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      spoolSize:
                        description: Size limit of the temporary space for one snapshot, on the node's disk or on a volume of class `spoolClass`.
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
                - message: give either backupName or store
                  rule: has(self.backupName) != has(self.store)
                - message: 'snapshot is the name of a file in store: leave out backupName, select and encryption'
                  rule: '!has(self.snapshot) || (has(self.store) && !has(self.select) && !has(self.encryption))'
                - message: 'select.id needs store: an EtcdBackup has its own id'
                  rule: '!has(self.backupName) || !has(self.select) || !has(self.select.id)'
            required:
            - clusterName
            - origin
            type: object
            x-kubernetes-validations:
            - message: 'origin.snapshot: a snapshot file can''t be checked beforehand; create another cluster from it, and take a backup of that'
              rule: '!has(self.origin.snapshot)'
            - message: 'an EtcdRestore''s cluster and origin can''t be changed: delete it and make another'
              rule: self.clusterName == oldSelf.clusterName && self.origin == oldSelf.origin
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
              finished:
                description: Time at which all new members served.
                format: date-time
                nullable: true
                type: string
              message:
                description: One sentence that says what is happening, or what prevents the restore and how to fix that.
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the resource that this status describes.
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
                    description: Id of the cluster that the data is from, in hexadecimal. Empty for a snapshot file, which doesn't contain the id.
                    nullable: true
                    type: string
                  id:
                    description: Id of the backup in its store. Empty if the data isn't from a backup.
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
                description: |-
                  The EtcdBackup, as JSON, at the time when the operator began to fetch its data. The restore still works if the EtcdBackup is deleted
                  later.
                nullable: true
                type: string
              started:
                description: Time at which the old members began to stop.
                format: date-time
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
