apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdclusters.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - all
    kind: EtcdCluster
    plural: etcdclusters
    shortNames:
    - ec
    singular: etcdcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Ready voting members / desired replicas
      jsonPath: .status.ready
      name: Ready
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: string
    - jsonPath: .status.version
      name: Version
      type: string
    - description: Largest database size among the members
      jsonPath: .status.databaseSize
      name: DB
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.clusterId
      name: Cluster-Id
      priority: 1
      type: string
    - description: State of the update to the operator's defaults
      jsonPath: .status.update.phase
      name: Update
      priority: 1
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of etcd members.
        properties:
          spec:
            description: |-
              Desired state of an etcd cluster. The operator bootstraps it with one member, then adds and removes members one at a
              time.
            properties:
              allowedNamespaces:
                description: Other namespaces whose EtcdUsers may use this cluster, each with its prefixes. Removing one revokes its access.
                items:
                  description: A namespace whose EtcdUsers may use a cluster.
                  properties:
                    name:
                      description: Name of the namespace.
                      maxLength: 63
                      minLength: 1
                      type: string
                    prefixes:
                      description: Each prefix of its EtcdUsers must begin with one of these.
                      items:
                        maxLength: 256
                        minLength: 1
                        type: string
                      maxItems: 16
                      minItems: 1
                      type: array
                  required:
                  - name
                  - prefixes
                  type: object
                maxItems: 500
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              auth:
                default:
                  enabled: false
                description: Authentication, and etcd's RBAC users and roles.
                properties:
                  enabled:
                    default: false
                    description: |-
                      Whether clients must authenticate, by the common name (CN) of their certificate or by user name and password.
                      Authentication stays on as long as the certificate of an EtcdUser would otherwise give full access.
                    type: boolean
                  roles:
                    description: Roles, each with its permissions.
                    items:
                      description: A role with exactly the listed permissions.
                      properties:
                        name:
                          description: Name of the role.
                          maxLength: 64
                          minLength: 1
                          type: string
                        permissions:
                          description: Permissions on keys. Overlapping permissions are additive.
                          items:
                            description: A permission on one key, on all keys with a prefix, or on a range of keys.
                            properties:
                              access:
                                description: Type of access granted.
                                enum:
                                - Read
                                - Write
                                - ReadWrite
                                type: string
                              key:
                                description: A single key, or the first key of a range.
                                maxLength: 1024
                                minLength: 1
                                nullable: true
                                type: string
                              prefix:
                                description: Prefix of the keys. An empty prefix means all keys.
                                maxLength: 1024
                                nullable: true
                                type: string
                              rangeEnd:
                                description: End of the key range, exclusive.
                                maxLength: 1024
                                minLength: 1
                                nullable: true
                                type: string
                            required:
                            - access
                            type: object
                            x-kubernetes-validations:
                            - message: 'auth.roles.permissions: give either key or prefix'
                              rule: has(self.key) != has(self.prefix)
                            - message: 'auth.roles.permissions: rangeEnd needs key, where the range begins'
                              rule: '!has(self.rangeEnd) || has(self.key)'
                            - message: 'auth.roles.permissions: rangeEnd must come after key; leave it out for one key'
                              rule: '!has(self.rangeEnd) || !has(self.key) || self.key < self.rangeEnd'
                          maxItems: 64
                          type: array
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: 'auth.roles: root may do everything and can''t be declared; choose another name'
                        rule: self.name != 'root'
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  rootSecret:
                    description: |-
                      Secret with the password of the user `root` under the key `password`. `enabled` requires it if clients can
                      connect without TLS; otherwise the operator creates one by default. If `enabled` is false and you have enabled
                      authentication by hand, the operator and its backups log in with it.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  users:
                    description: Users. `root` always exists and can't be declared here.
                    items:
                      description: A user with exactly the listed roles.
                      properties:
                        name:
                          description: Name of the user. Certificates with this common name authenticate as this user.
                          maxLength: 64
                          minLength: 1
                          type: string
                        passwordSecret:
                          description: Secret with the user's password. Without it, the user can authenticate only by certificate.
                          nullable: true
                          properties:
                            key:
                              default: password
                              description: Key in the Secret. A trailing newline in the value is ignored.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        roles:
                          description: 'Roles of the user: names from `auth.roles`, or `root`.'
                          items:
                            maxLength: 64
                            minLength: 1
                            type: string
                          maxItems: 16
                          type: array
                          x-kubernetes-list-type: set
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: 'auth.users: root is always there and can''t be declared; its password is in auth.rootSecret'
                        rule: self.name != 'root'
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
                x-kubernetes-validations:
                - message: 'auth.users: a role that a user has must be declared in auth.roles, or be root'
                  rule: '!has(self.users) || self.users.all(user, !has(user.roles) || user.roles.all(role, role == ''root'' || (has(self.roles) && self.roles.exists(declared, declared.name == role))))'
              bootstrap:
                description: |-
                  Starts the cluster from existing data, or spans it across several Kubernetes clusters. Without it, the cluster
                  starts from the retained PVCs of a deleted EtcdCluster of the same name, or empty if there are none. Once the
                  cluster has formed, it can be removed or replaced by `auto`, except for `spanning`.
                nullable: true
                properties:
                  auto:
                    description: |-
                      Starts from retained PVCs if there are any, else from the latest state in a backup store, else empty. So one
                      manifest serves on the first day and after a disaster.
                    nullable: true
                    properties:
                      clusterId:
                        description: |-
                          ID of the cluster to restore, in hexadecimal. Needed only if the status reports that the store is ambiguous.
                          If a later cluster in the store has succeeded it, that one is restored.
                        maxLength: 16
                        nullable: true
                        pattern: ^[0-9a-f]{1,16}$
                        type: string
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
                        description: |-
                          Name of the cluster's EtcdBackupSchedule, whose store, key and identity are used. The cluster waits until it
                          exists.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      store:
                        description: The store of the cluster's EtcdBackupSchedule. The cluster waits while it can't be read.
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
                        description: Settings of the container that downloads the data.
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
                    - message: 'bootstrap.auto: give either scheduleName or store'
                      rule: has(self.scheduleName) != has(self.store)
                  join:
                    description: |-
                      Adopts a running cluster while it serves writes: the members join it, and the old members are removed when
                      `cutOver` is set.
                    nullable: true
                    properties:
                      clientUrl:
                        description: The same for the advertised client URL.
                        maxLength: 255
                        nullable: true
                        pattern: ^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$
                        type: string
                      endpoints:
                        description: |-
                          Client URLs of the old members, such as `http://etcd-0.etcd-headless.default.svc:2379`. Members that aren't
                          listed are reached at the URLs that they advertise.
                        items:
                          maxLength: 255
                          pattern: ^https?://[^/]+:[0-9]{1,5}/?$
                          type: string
                        maxItems: 16
                        minItems: 1
                        type: array
                      peerUrl:
                        description: |-
                          Template of the new members' peer URL, if the old members can't reach pods by their DNS names. `$(MEMBER)`
                          expands to the member's name. It applies until `bootstrap` is removed.
                        maxLength: 255
                        nullable: true
                        pattern: ^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$
                        type: string
                    required:
                    - endpoints
                    type: object
                  migrate:
                    description: |-
                      Migrates from a running etcd. Its data and all later writes are replicated to this cluster until `cutOver` is
                      set.
                    nullable: true
                    properties:
                      endpoints:
                        description: Client URLs of the source etcd's members, such as `https://10.0.0.1:2379`.
                        items:
                          maxLength: 255
                          pattern: ^https?://[^/]+:[0-9]{1,5}$
                          type: string
                        maxItems: 16
                        minItems: 1
                        type: array
                      tlsSecret:
                        description: |-
                          Secret with `ca.crt` for connections to the source etcd, and optionally a client certificate in `tls.crt` and
                          `tls.key`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      worker:
                        default:
                          resources: {}
                        description: |-
                          Settings of the containers that copy the data and replicate later writes. To log in to the source etcd, set
                          `ETCDCTL_USER` and `ETCDCTL_PASSWORD` in `extraEnv`, the latter from a Secret.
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
                    - endpoints
                    type: object
                  restore:
                    description: Restores the initial data from a backup.
                    nullable: true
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
                  spanning:
                    description: Bootstraps one etcd cluster across several Kubernetes clusters.
                    nullable: true
                    properties:
                      clientUrl:
                        description: |-
                          Template of the advertised client URL, used by clients and by operators in the other Kubernetes clusters.
                          `$(MEMBER)` expands to the member's name.
                        maxLength: 255
                        pattern: ^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$
                        type: string
                      discovery:
                        description: Discovery service through which the initial members find each other.
                        nullable: true
                        properties:
                          endpoints:
                            description: Value of `--discovery-endpoints`.
                            items:
                              maxLength: 255
                              minLength: 1
                              type: string
                            maxItems: 16
                            type: array
                          token:
                            description: Value of `--discovery-token`.
                            maxLength: 128
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: Value of `--discovery`.
                            maxLength: 512
                            minLength: 1
                            nullable: true
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: 'bootstrap.spanning.discovery: give url, or token and endpoints'
                          rule: has(self.url) != (has(self.token) && has(self.endpoints) && self.endpoints.size() > 0)
                      dns:
                        description: DNS SRV records through which the initial members find each other.
                        nullable: true
                        properties:
                          domain:
                            description: 'Value of `--discovery-srv`: the domain.'
                            maxLength: 253
                            minLength: 1
                            type: string
                          serviceName:
                            description: Value of `--discovery-srv-name`.
                            maxLength: 63
                            minLength: 1
                            nullable: true
                            type: string
                          token:
                            description: Value of `--initial-cluster-token`. It must be the same in all EtcdClusters of this cluster, and unique to it.
                            maxLength: 128
                            minLength: 1
                            type: string
                        required:
                        - domain
                        - token
                        type: object
                      members:
                        description: |-
                          Unique names of this EtcdCluster's initial members, one per initial replica. Members that join later get
                          generated names.
                        items:
                          maxLength: 52
                          pattern: ^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$
                          type: string
                        maxItems: 9
                        type: array
                      peerUrl:
                        description: |-
                          Template of the advertised peer URL. `$(MEMBER)` expands to the member's name. The peer certificate must be
                          valid for its host; see `tls.peer.extraNames`.
                        maxLength: 255
                        pattern: ^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$
                        type: string
                      static:
                        description: List of the initial members in all Kubernetes clusters.
                        nullable: true
                        properties:
                          initialCluster:
                            description: 'Value of `--initial-cluster`: entries `NAME=URL`, separated by commas.'
                            maxLength: 4096
                            minLength: 1
                            type: string
                          token:
                            description: |-
                              Value of `--initial-cluster-token`. It must be the same in all EtcdClusters of this cluster, and unique to it,
                              to keep out members of other clusters.
                            maxLength: 128
                            minLength: 1
                            type: string
                        required:
                        - initialCluster
                        - token
                        type: object
                    required:
                    - clientUrl
                    - peerUrl
                    type: object
                    x-kubernetes-validations:
                    - message: 'bootstrap.spanning: give one of static, discovery and dns'
                      rule: '[has(self.static), has(self.discovery), has(self.dns)].filter(given, given).size() == 1'
                    - message: 'bootstrap.spanning.members: static and dns need the names of this resource''s first members'
                      rule: has(self.discovery) || (has(self.members) && self.members.size() > 0)
                    - message: 'bootstrap.spanning.members: each name once'
                      rule: '!has(self.members) || self.members.all(m, self.members.exists_one(n, n == m))'
                  volumes:
                    description: |-
                      Adopts the retained PVCs of a deleted EtcdCluster of the same name. No write is lost if a quorum of its members
                      still has PVCs. `tls.peer` must match the deleted cluster's.
                    nullable: true
                    properties:
                      claims:
                        description: Names of the PVCs to adopt. Optional if all retained PVCs belong to the same cluster.
                        items:
                          maxLength: 253
                          pattern: ^data-
                          type: string
                        maxItems: 16
                        type: array
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'bootstrap: give one of spanning, restore, migrate, volumes, auto and join'
                  rule: '[has(self.spanning), has(self.restore), has(self.migrate), has(self.volumes), has(self.auto), has(self.join)].filter(given, given).size() == 1'
              cutOver:
                default: false
                description: |-
                  Completes `bootstrap.migrate` or `bootstrap.join`, and can't be unset. In a migration, set it after all clients
                  have stopped writing to the source etcd; this cluster takes over once it has caught up. In a join, set it after
                  all clients use the new members; the old ones are then removed.
                type: boolean
              disruption:
                default:
                  budget: Auto
                  unhealthyPodEvictionPolicy: IfHealthyBudget
                description: PodDisruptionBudget (PDB) that limits evictions, such as during a node drain.
                properties:
                  budget:
                    default: Auto
                    description: |-
                      `Auto` creates a PodDisruptionBudget (PDB) that preserves quorum, based on the current or desired member count,
                      whichever is larger.
                    enum:
                    - Auto
                    - Disabled
                    type: string
                  unhealthyPodEvictionPolicy:
                    default: IfHealthyBudget
                    description: When members that aren't ready may be evicted.
                    enum:
                    - IfHealthyBudget
                    - AlwaysAllow
                    type: string
                type: object
              etcd:
                default: {}
                description: Settings of the etcd server in each member.
                properties:
                  autoCompaction:
                    description: |-
                      Limits the history by age or by revisions. By default, and whenever less fits, the members keep as much as the
                      quota and their volumes hold.
                    nullable: true
                    properties:
                      mode:
                        default: Periodic
                        description: 'Unit of `retention`: time or revisions.'
                        enum:
                        - Periodic
                        - Revision
                        type: string
                      retention:
                        description: |-
                          Amount of history to keep: for `Periodic` a duration such as `5m` or `1h`, or a number of hours; for `Revision`
                          a number of revisions. `0` keeps all history, until the quota stops writes.
                        maxLength: 16
                        pattern: ^([0-9]+|([0-9]+(ms|s|m|h))+)$
                        type: string
                    required:
                    - retention
                    type: object
                    x-kubernetes-validations:
                    - message: 'etcd.autoCompaction.retention: with mode Revision it is a number of revisions'
                      rule: self.mode != 'Revision' || self.retention.matches('^[0-9]+$')
                  electionTimeoutMs:
                    description: Raft election timeout in milliseconds. Defaults to 1000.
                    format: int32
                    maximum: 50000.0
                    minimum: 5.0
                    nullable: true
                    type: integer
                  extraArgs:
                    description: Additional flags, each as `--flag=value`. Flags that the operator manages are rejected.
                    items:
                      maxLength: 512
                      pattern: ^--[a-z0-9-]+(=.*)?$
                      type: string
                    maxItems: 32
                    type: array
                    x-kubernetes-validations:
                    - message: 'etcd.extraArgs: the operator sets names, directories, URLs, certificates, and how members find each other (use the typed fields), and rejects flags that keep a member from serving or from persisting its data'
                      rule: '!self.exists(a, a.matches(''^--(name|data-dir|wal-dir|listen-.*|advertise-.*|initial-.*|discovery.*|force-new-cluster|cert-file|key-file|trusted-ca-file|client-.*|auto-tls|peer-.*|config-file|quota-backend-bytes|auto-compaction-.*|heartbeat-interval|election-timeout|snapshot-count|max-request-bytes|log-level|version|help|unsafe-no-fsync|proxy|gateway|v2-.*)(=|$)''))'
                  extraEnv:
                    description: Additional environment variables. Names that begin with `ETCD_` are rejected, because etcd reads them as flags.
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
                    x-kubernetes-validations:
                    - message: 'etcd.extraEnv: a variable that begins with ETCD_ is a flag; use the typed fields or etcd.extraArgs'
                      rule: self.all(e, !e.name.startsWith('ETCD_'))
                  heartbeatIntervalMs:
                    description: Raft heartbeat interval in milliseconds. Defaults to 100.
                    format: int32
                    maximum: 10000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  logLevel:
                    description: Log level. Defaults to `info`.
                    enum:
                    - debug
                    - info
                    - warn
                    - error
                    - null
                    nullable: true
                    type: string
                  maxRequestBytes:
                    description: Size limit of a request in bytes. Defaults to etcd's 1.5 MiB.
                    format: int32
                    maximum: 104857600.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  quotaBackendBytes:
                    description: |-
                      Backend quota in bytes. Live data that fills it raises the NOSPACE alarm, which rejects writes. Defaults to half
                      of `storage.size`, capped at etcd's default of 2 GiB, so increasing a `storage.size` below 4 GiB restarts the
                      members. With `storage.maxSize`, the default grows with the live data.
                    format: int64
                    maximum: 107374182400.0
                    minimum: 16777216.0
                    nullable: true
                    type: integer
                  snapshotCount:
                    description: Number of Raft log entries between snapshots. Defaults to etcd's 10,000.
                    format: int64
                    maximum: 100000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: etcd.electionTimeoutMs must be at least 5 times etcd.heartbeatIntervalMs (100 if not given)
                  rule: '!has(self.electionTimeoutMs) || self.electionTimeoutMs >= 5 * (has(self.heartbeatIntervalMs) ? self.heartbeatIntervalMs : 100)'
                - message: etcd.heartbeatIntervalMs above 200 needs etcd.electionTimeoutMs, at least 5 times as long
                  rule: '!has(self.heartbeatIntervalMs) || has(self.electionTimeoutMs) || self.heartbeatIntervalMs <= 200'
              image:
                default: {}
                description: Container image of the members.
                properties:
                  digest:
                    description: Digest that pins the image, such as `sha256:…`.
                    maxLength: 71
                    nullable: true
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  pullPolicy:
                    description: Image pull policy.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    - null
                    nullable: true
                    type: string
                  repository:
                    description: |-
                      Repository without tag or digest. Defaults to that of the operator's default image. etcd's own images of version
                      3.5 or newer work too.
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    pattern: ^([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?(:[0-9]{1,5})?/)?[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$
                    type: string
                  tag:
                    description: Image tag. Defaults to `version` with the prefix `v`.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    pattern: ^[A-Za-z0-9_][-A-Za-z0-9_.]*$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: give either image.tag or image.digest
                  rule: '!has(self.tag) || !has(self.digest)'
              imagePullSecrets:
                description: Secrets with the credentials for pulling the image. Defaults to `registry.pullSecrets` of the operator's chart.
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
              inheritedMetadata:
                description: Labels and annotations for the cluster's PVCs and Secrets. Changes restart no member.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations.
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels. The operator's own labels take precedence.
                    type: object
                type: object
              maintenance:
                default:
                  auto: All
                  updates: Automatic
                description: Automatic maintenance and maintenance windows.
                properties:
                  approvedUpdate:
                    description: Approves the update with this ID. The pending update's ID is in `status.update.id`.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  auto:
                    default: All
                    description: What the operator does when a database is fragmented or reaches its quota.
                    enum:
                    - Disabled
                    - Defragment
                    - All
                    type: string
                  timeZone:
                    description: Time zone of the windows, such as `Europe/Berlin`. Defaults to UTC.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  updates:
                    default: Automatic
                    description: |-
                      Whether updates need approval. An update is a rolling restart caused by the operator itself: its default image
                      or the pod spec it generates has changed.
                    enum:
                    - Automatic
                    - Approved
                    type: string
                  windows:
                    description: |-
                      Maintenance windows in which updates and routine defragmentation may start. If empty, they start at any time.
                      Work in progress continues after a window closes.
                    items:
                      description: A recurring maintenance window.
                      properties:
                        minutes:
                          description: Length of the window in minutes.
                          format: int32
                          maximum: 10080.0
                          minimum: 10.0
                          type: integer
                        schedule:
                          description: |-
                            When the window opens, as a five-field cron expression: minute, hour, day of month, month, day of week. `0 3 * *
                            6` is every Saturday at 03:00.
                          maxLength: 128
                          minLength: 1
                          type: string
                      required:
                      - minutes
                      - schedule
                      type: object
                    maxItems: 16
                    type: array
                type: object
              monitoring:
                default: {}
                description: Prometheus scraping of the members.
                properties:
                  podMonitor:
                    description: |-
                      Settings of the PodMonitor. Every cluster gets one if the Prometheus operator is installed. If the chart's
                      `metrics.podMonitor.enabled` is false, only clusters with this field do.
                    nullable: true
                    properties:
                      interval:
                        description: Scrape interval, such as `30s`. Defaults to Prometheus's global interval.
                        maxLength: 16
                        nullable: true
                        pattern: ^([0-9]+(ms|s|m|h))+$
                        type: string
                      job:
                        description: |-
                          Value of the `job` label. Defaults to `etcd/NAMESPACE/CLUSTER`. etcd's own alerting rules and dashboard find
                          only jobs whose names contain `etcd`.
                        maxLength: 255
                        minLength: 1
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: |-
                          Labels of the PodMonitor, to match Prometheus's `podMonitorSelector`. Defaults to those of the operator's own
                          PodMonitor.
                        type: object
                    type: object
                type: object
              paused:
                default: false
                description: 'Pauses reconciliation: the operator neither changes nor repairs the cluster. Deletion still works.'
                type: boolean
              podTemplate:
                default:
                  antiAffinity: Preferred
                  terminationGracePeriodSeconds: 30
                description: Customizes the members' pods.
                properties:
                  affinity:
                    description: Affinity of the pods. It replaces the rules of `antiAffinity`.
                    nullable: true
                    properties:
                      nodeAffinity:
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                preference:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            properties:
                              nodeSelectorTerms:
                                items:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                podAffinityTerm:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                podAffinityTerm:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations. A new value of `quorate.io/restarted-at` triggers a rolling restart.
                    type: object
                  antiAffinity:
                    default: Preferred
                    description: |-
                      Whether two members may run on the same node: `Preferred` allows it until each member has had its own node,
                      `Required` forbids it, `Disabled` leaves it to the scheduler.
                    enum:
                    - Preferred
                    - Required
                    - Disabled
                    type: string
                  containers:
                    description: Sidecar containers.
                    items:
                      properties:
                        args:
                          items:
                            type: string
                          type: array
                        command:
                          items:
                            type: string
                          type: array
                        env:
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
                          type: array
                        envFrom:
                          items:
                            properties:
                              configMapRef:
                                properties:
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                                required:
                                - name
                                type: object
                              prefix:
                                type: string
                              secretRef:
                                properties:
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                                required:
                                - name
                                type: object
                            type: object
                          type: array
                        image:
                          type: string
                        imagePullPolicy:
                          type: string
                        lifecycle:
                          properties:
                            postStart:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                sleep:
                                  properties:
                                    seconds:
                                      format: int64
                                      type: integer
                                  required:
                                  - seconds
                                  type: object
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                              type: object
                            preStop:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                sleep:
                                  properties:
                                    seconds:
                                      format: int64
                                      type: integer
                                  required:
                                  - seconds
                                  type: object
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                              type: object
                            stopSignal:
                              type: string
                          type: object
                        livenessProbe:
                          properties:
                            exec:
                              properties:
                                command:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            failureThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            grpc:
                              properties:
                                port:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                                service:
                                  type: string
                              required:
                              - port
                              type: object
                            httpGet:
                              properties:
                                host:
                                  type: string
                                httpHeaders:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    required:
                                    - name
                                    - value
                                    type: object
                                  type: array
                                path:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            periodSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            successThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            tcpSocket:
                              properties:
                                host:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            terminationGracePeriodSeconds:
                              format: int64
                              type: integer
                            timeoutSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          type: object
                        name:
                          type: string
                        ports:
                          items:
                            properties:
                              containerPort:
                                format: int32
                                maximum: 2147483647.0
                                minimum: -2147483648.0
                                type: integer
                              hostIP:
                                type: string
                              hostPort:
                                format: int32
                                maximum: 2147483647.0
                                minimum: -2147483648.0
                                type: integer
                              name:
                                type: string
                              protocol:
                                type: string
                            required:
                            - containerPort
                            type: object
                          type: array
                        readinessProbe:
                          properties:
                            exec:
                              properties:
                                command:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            failureThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            grpc:
                              properties:
                                port:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                                service:
                                  type: string
                              required:
                              - port
                              type: object
                            httpGet:
                              properties:
                                host:
                                  type: string
                                httpHeaders:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    required:
                                    - name
                                    - value
                                    type: object
                                  type: array
                                path:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            periodSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            successThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            tcpSocket:
                              properties:
                                host:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            terminationGracePeriodSeconds:
                              format: int64
                              type: integer
                            timeoutSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          type: object
                        resizePolicy:
                          items:
                            properties:
                              resourceName:
                                type: string
                              restartPolicy:
                                type: string
                            required:
                            - resourceName
                            - restartPolicy
                            type: object
                          type: array
                        resources:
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
                        restartPolicy:
                          type: string
                        securityContext:
                          properties:
                            allowPrivilegeEscalation:
                              type: boolean
                            appArmorProfile:
                              properties:
                                localhostProfile:
                                  type: string
                                type:
                                  type: string
                              required:
                              - type
                              type: object
                            capabilities:
                              properties:
                                add:
                                  items:
                                    type: string
                                  type: array
                                drop:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            privileged:
                              type: boolean
                            procMount:
                              type: string
                            readOnlyRootFilesystem:
                              type: boolean
                            runAsGroup:
                              format: int64
                              type: integer
                            runAsNonRoot:
                              type: boolean
                            runAsUser:
                              format: int64
                              type: integer
                            seLinuxOptions:
                              properties:
                                level:
                                  type: string
                                role:
                                  type: string
                                type:
                                  type: string
                                user:
                                  type: string
                              type: object
                            seccompProfile:
                              properties:
                                localhostProfile:
                                  type: string
                                type:
                                  type: string
                              required:
                              - type
                              type: object
                            windowsOptions:
                              properties:
                                gmsaCredentialSpec:
                                  type: string
                                gmsaCredentialSpecName:
                                  type: string
                                hostProcess:
                                  type: boolean
                                runAsUserName:
                                  type: string
                              type: object
                          type: object
                        startupProbe:
                          properties:
                            exec:
                              properties:
                                command:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            failureThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            grpc:
                              properties:
                                port:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                                service:
                                  type: string
                              required:
                              - port
                              type: object
                            httpGet:
                              properties:
                                host:
                                  type: string
                                httpHeaders:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    required:
                                    - name
                                    - value
                                    type: object
                                  type: array
                                path:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            periodSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            successThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            tcpSocket:
                              properties:
                                host:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            terminationGracePeriodSeconds:
                              format: int64
                              type: integer
                            timeoutSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          type: object
                        stdin:
                          type: boolean
                        stdinOnce:
                          type: boolean
                        terminationMessagePath:
                          type: string
                        terminationMessagePolicy:
                          type: string
                        tty:
                          type: boolean
                        volumeDevices:
                          items:
                            properties:
                              devicePath:
                                type: string
                              name:
                                type: string
                            required:
                            - devicePath
                            - name
                            type: object
                          type: array
                        volumeMounts:
                          items:
                            properties:
                              mountPath:
                                type: string
                              mountPropagation:
                                type: string
                              name:
                                type: string
                              readOnly:
                                type: boolean
                              recursiveReadOnly:
                                type: string
                              subPath:
                                type: string
                              subPathExpr:
                                type: string
                            required:
                            - mountPath
                            - name
                            type: object
                          type: array
                        workingDir:
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-validations:
                    - message: 'podTemplate.containers: the name etcd is reserved'
                      rule: self.all(c, c.name != 'etcd')
                  initContainers:
                    description: Init containers, for example to prepare the data volume, which is named `data`.
                    items:
                      properties:
                        args:
                          items:
                            type: string
                          type: array
                        command:
                          items:
                            type: string
                          type: array
                        env:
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
                          type: array
                        envFrom:
                          items:
                            properties:
                              configMapRef:
                                properties:
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                                required:
                                - name
                                type: object
                              prefix:
                                type: string
                              secretRef:
                                properties:
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                                required:
                                - name
                                type: object
                            type: object
                          type: array
                        image:
                          type: string
                        imagePullPolicy:
                          type: string
                        lifecycle:
                          properties:
                            postStart:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                sleep:
                                  properties:
                                    seconds:
                                      format: int64
                                      type: integer
                                  required:
                                  - seconds
                                  type: object
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                              type: object
                            preStop:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                sleep:
                                  properties:
                                    seconds:
                                      format: int64
                                      type: integer
                                  required:
                                  - seconds
                                  type: object
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      maximum: 2147483647.0
                                      minimum: -2147483648.0
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                              type: object
                            stopSignal:
                              type: string
                          type: object
                        livenessProbe:
                          properties:
                            exec:
                              properties:
                                command:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            failureThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            grpc:
                              properties:
                                port:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                                service:
                                  type: string
                              required:
                              - port
                              type: object
                            httpGet:
                              properties:
                                host:
                                  type: string
                                httpHeaders:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    required:
                                    - name
                                    - value
                                    type: object
                                  type: array
                                path:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            periodSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            successThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            tcpSocket:
                              properties:
                                host:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            terminationGracePeriodSeconds:
                              format: int64
                              type: integer
                            timeoutSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          type: object
                        name:
                          type: string
                        ports:
                          items:
                            properties:
                              containerPort:
                                format: int32
                                maximum: 2147483647.0
                                minimum: -2147483648.0
                                type: integer
                              hostIP:
                                type: string
                              hostPort:
                                format: int32
                                maximum: 2147483647.0
                                minimum: -2147483648.0
                                type: integer
                              name:
                                type: string
                              protocol:
                                type: string
                            required:
                            - containerPort
                            type: object
                          type: array
                        readinessProbe:
                          properties:
                            exec:
                              properties:
                                command:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            failureThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            grpc:
                              properties:
                                port:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                                service:
                                  type: string
                              required:
                              - port
                              type: object
                            httpGet:
                              properties:
                                host:
                                  type: string
                                httpHeaders:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    required:
                                    - name
                                    - value
                                    type: object
                                  type: array
                                path:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            periodSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            successThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            tcpSocket:
                              properties:
                                host:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            terminationGracePeriodSeconds:
                              format: int64
                              type: integer
                            timeoutSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          type: object
                        resizePolicy:
                          items:
                            properties:
                              resourceName:
                                type: string
                              restartPolicy:
                                type: string
                            required:
                            - resourceName
                            - restartPolicy
                            type: object
                          type: array
                        resources:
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
                        restartPolicy:
                          type: string
                        securityContext:
                          properties:
                            allowPrivilegeEscalation:
                              type: boolean
                            appArmorProfile:
                              properties:
                                localhostProfile:
                                  type: string
                                type:
                                  type: string
                              required:
                              - type
                              type: object
                            capabilities:
                              properties:
                                add:
                                  items:
                                    type: string
                                  type: array
                                drop:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            privileged:
                              type: boolean
                            procMount:
                              type: string
                            readOnlyRootFilesystem:
                              type: boolean
                            runAsGroup:
                              format: int64
                              type: integer
                            runAsNonRoot:
                              type: boolean
                            runAsUser:
                              format: int64
                              type: integer
                            seLinuxOptions:
                              properties:
                                level:
                                  type: string
                                role:
                                  type: string
                                type:
                                  type: string
                                user:
                                  type: string
                              type: object
                            seccompProfile:
                              properties:
                                localhostProfile:
                                  type: string
                                type:
                                  type: string
                              required:
                              - type
                              type: object
                            windowsOptions:
                              properties:
                                gmsaCredentialSpec:
                                  type: string
                                gmsaCredentialSpecName:
                                  type: string
                                hostProcess:
                                  type: boolean
                                runAsUserName:
                                  type: string
                              type: object
                          type: object
                        startupProbe:
                          properties:
                            exec:
                              properties:
                                command:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            failureThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            grpc:
                              properties:
                                port:
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  type: integer
                                service:
                                  type: string
                              required:
                              - port
                              type: object
                            httpGet:
                              properties:
                                host:
                                  type: string
                                httpHeaders:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    required:
                                    - name
                                    - value
                                    type: object
                                  type: array
                                path:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                                scheme:
                                  type: string
                              required:
                              - port
                              type: object
                            initialDelaySeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            periodSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            successThreshold:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            tcpSocket:
                              properties:
                                host:
                                  type: string
                                port:
                                  maximum: 2147483647.0
                                  minimum: -2147483648.0
                                  x-kubernetes-int-or-string: true
                              required:
                              - port
                              type: object
                            terminationGracePeriodSeconds:
                              format: int64
                              type: integer
                            timeoutSeconds:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          type: object
                        stdin:
                          type: boolean
                        stdinOnce:
                          type: boolean
                        terminationMessagePath:
                          type: string
                        terminationMessagePolicy:
                          type: string
                        tty:
                          type: boolean
                        volumeDevices:
                          items:
                            properties:
                              devicePath:
                                type: string
                              name:
                                type: string
                            required:
                            - devicePath
                            - name
                            type: object
                          type: array
                        volumeMounts:
                          items:
                            properties:
                              mountPath:
                                type: string
                              mountPropagation:
                                type: string
                              name:
                                type: string
                              readOnly:
                                type: boolean
                              recursiveReadOnly:
                                type: string
                              subPath:
                                type: string
                              subPathExpr:
                                type: string
                            required:
                            - mountPath
                            - name
                            type: object
                          type: array
                        workingDir:
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-validations:
                    - message: 'podTemplate.initContainers: the name etcd is reserved'
                      rule: self.all(c, c.name != 'etcd')
                  labels:
                    additionalProperties:
                      type: string
                    description: |-
                      Additional labels. The operator's own labels take precedence. A change of `labels` or `annotations` triggers a
                      rolling restart.
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a node must have to run a member.
                    type: object
                  priorityClassName:
                    description: Priority class of the pods.
                    maxLength: 253
                    nullable: true
                    type: string
                  securityContext:
                    description: |-
                      Security context of the pods. It replaces the operator's default, which meets the Pod Security level
                      `restricted`.
                    nullable: true
                    properties:
                      appArmorProfile:
                        properties:
                          localhostProfile:
                            type: string
                          type:
                            type: string
                        required:
                        - type
                        type: object
                      fsGroup:
                        format: int64
                        type: integer
                      fsGroupChangePolicy:
                        type: string
                      runAsGroup:
                        format: int64
                        type: integer
                      runAsNonRoot:
                        type: boolean
                      runAsUser:
                        format: int64
                        type: integer
                      seLinuxChangePolicy:
                        type: string
                      seLinuxOptions:
                        properties:
                          level:
                            type: string
                          role:
                            type: string
                          type:
                            type: string
                          user:
                            type: string
                        type: object
                      seccompProfile:
                        properties:
                          localhostProfile:
                            type: string
                          type:
                            type: string
                        required:
                        - type
                        type: object
                      supplementalGroups:
                        items:
                          format: int64
                          type: integer
                        type: array
                      supplementalGroupsPolicy:
                        type: string
                      sysctls:
                        items:
                          properties:
                            name:
                              type: string
                            value:
                              type: string
                          required:
                          - name
                          - value
                          type: object
                        type: array
                      windowsOptions:
                        properties:
                          gmsaCredentialSpec:
                            type: string
                          gmsaCredentialSpecName:
                            type: string
                          hostProcess:
                            type: boolean
                          runAsUserName:
                            type: string
                        type: object
                    type: object
                  serviceAccountName:
                    description: ServiceAccount of the pods. Its token isn't mounted.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  terminationGracePeriodSeconds:
                    default: 30
                    description: Grace period in seconds for a member to transfer leadership and shut down.
                    format: int64
                    maximum: 3600.0
                    minimum: 1.0
                    type: integer
                  tolerations:
                    description: Node taints that the members tolerate.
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
                  topologySpreadConstraints:
                    description: Topology spread constraints, to distribute members across zones and nodes.
                    items:
                      properties:
                        labelSelector:
                          properties:
                            matchExpressions:
                              items:
                                properties:
                                  key:
                                    type: string
                                  operator:
                                    type: string
                                  values:
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              type: object
                          type: object
                        matchLabelKeys:
                          items:
                            type: string
                          type: array
                        maxSkew:
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                        minDomains:
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                        nodeAffinityPolicy:
                          type: string
                        nodeTaintsPolicy:
                          type: string
                        topologyKey:
                          type: string
                        whenUnsatisfiable:
                          type: string
                      required:
                      - maxSkew
                      - topologyKey
                      - whenUnsatisfiable
                      type: object
                    maxItems: 8
                    type: array
                  volumeMounts:
                    description: Additional mounts in the server's container, such as a JWT key or a CRL.
                    items:
                      properties:
                        mountPath:
                          type: string
                        mountPropagation:
                          type: string
                        name:
                          type: string
                        readOnly:
                          type: boolean
                        recursiveReadOnly:
                          type: string
                        subPath:
                          type: string
                        subPathExpr:
                          type: string
                      required:
                      - mountPath
                      - name
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-validations:
                    - message: 'podTemplate.volumeMounts: /var/lib/etcd is the data volume; choose another mountPath'
                      rule: self.all(m, !m.mountPath.startsWith('/var/lib/etcd/') && m.mountPath != '/var/lib/etcd')
                  volumes:
                    description: Volumes for `volumeMounts`, `initContainers` and `containers`.
                    items:
                      properties:
                        awsElasticBlockStore:
                          properties:
                            fsType:
                              type: string
                            partition:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            readOnly:
                              type: boolean
                            volumeID:
                              type: string
                          required:
                          - volumeID
                          type: object
                        azureDisk:
                          properties:
                            cachingMode:
                              type: string
                            diskName:
                              type: string
                            diskURI:
                              type: string
                            fsType:
                              type: string
                            kind:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - diskName
                          - diskURI
                          type: object
                        azureFile:
                          properties:
                            readOnly:
                              type: boolean
                            secretName:
                              type: string
                            shareName:
                              type: string
                          required:
                          - secretName
                          - shareName
                          type: object
                        cephfs:
                          properties:
                            monitors:
                              items:
                                type: string
                              type: array
                            path:
                              type: string
                            readOnly:
                              type: boolean
                            secretFile:
                              type: string
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            user:
                              type: string
                          required:
                          - monitors
                          type: object
                        cinder:
                          properties:
                            fsType:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            volumeID:
                              type: string
                          required:
                          - volumeID
                          type: object
                        configMap:
                          properties:
                            defaultMode:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            items:
                              items:
                                properties:
                                  key:
                                    type: string
                                  mode:
                                    format: int32
                                    maximum: 2147483647.0
                                    minimum: -2147483648.0
                                    type: integer
                                  path:
                                    type: string
                                required:
                                - key
                                - path
                                type: object
                              type: array
                            name:
                              type: string
                            optional:
                              type: boolean
                          required:
                          - name
                          type: object
                        csi:
                          properties:
                            driver:
                              type: string
                            fsType:
                              type: string
                            nodePublishSecretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            readOnly:
                              type: boolean
                            volumeAttributes:
                              additionalProperties:
                                type: string
                              type: object
                          required:
                          - driver
                          type: object
                        downwardAPI:
                          properties:
                            defaultMode:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            items:
                              items:
                                properties:
                                  fieldRef:
                                    properties:
                                      apiVersion:
                                        type: string
                                      fieldPath:
                                        type: string
                                    required:
                                    - fieldPath
                                    type: object
                                  mode:
                                    format: int32
                                    maximum: 2147483647.0
                                    minimum: -2147483648.0
                                    type: integer
                                  path:
                                    type: string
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
                                required:
                                - path
                                type: object
                              type: array
                          type: object
                        emptyDir:
                          properties:
                            medium:
                              type: string
                            sizeLimit:
                              nullable: true
                              x-kubernetes-int-or-string: true
                          type: object
                        ephemeral:
                          properties:
                            volumeClaimTemplate:
                              properties:
                                metadata:
                                  properties:
                                    annotations:
                                      additionalProperties:
                                        type: string
                                      type: object
                                    creationTimestamp:
                                      format: date-time
                                      pattern: ([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
                                      type: string
                                    deletionGracePeriodSeconds:
                                      format: int64
                                      type: integer
                                    deletionTimestamp:
                                      format: date-time
                                      pattern: ([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
                                      type: string
                                    finalizers:
                                      items:
                                        type: string
                                      type: array
                                    generateName:
                                      type: string
                                    generation:
                                      format: int64
                                      type: integer
                                    labels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                    managedFields:
                                      items:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldsType:
                                            type: string
                                          fieldsV1:
                                            type: object
                                          manager:
                                            type: string
                                          operation:
                                            type: string
                                          subresource:
                                            type: string
                                          time:
                                            format: date-time
                                            pattern: ([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
                                            type: string
                                        type: object
                                      type: array
                                    name:
                                      type: string
                                    namespace:
                                      type: string
                                    ownerReferences:
                                      items:
                                        properties:
                                          apiVersion:
                                            type: string
                                          blockOwnerDeletion:
                                            type: boolean
                                          controller:
                                            type: boolean
                                          kind:
                                            type: string
                                          name:
                                            type: string
                                          uid:
                                            type: string
                                        required:
                                        - apiVersion
                                        - kind
                                        - name
                                        - uid
                                        type: object
                                      type: array
                                    resourceVersion:
                                      type: string
                                    selfLink:
                                      type: string
                                    uid:
                                      type: string
                                  type: object
                                spec:
                                  properties:
                                    accessModes:
                                      items:
                                        type: string
                                      type: array
                                    dataSource:
                                      properties:
                                        apiGroup:
                                          type: string
                                        kind:
                                          type: string
                                        name:
                                          type: string
                                      required:
                                      - kind
                                      - name
                                      type: object
                                    dataSourceRef:
                                      properties:
                                        apiGroup:
                                          type: string
                                        kind:
                                          type: string
                                        name:
                                          type: string
                                        namespace:
                                          type: string
                                      required:
                                      - kind
                                      - name
                                      type: object
                                    resources:
                                      properties:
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
                                    selector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    storageClassName:
                                      type: string
                                    volumeAttributesClassName:
                                      type: string
                                    volumeMode:
                                      type: string
                                    volumeName:
                                      type: string
                                  type: object
                              required:
                              - spec
                              type: object
                          type: object
                        fc:
                          properties:
                            fsType:
                              type: string
                            lun:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            readOnly:
                              type: boolean
                            targetWWNs:
                              items:
                                type: string
                              type: array
                            wwids:
                              items:
                                type: string
                              type: array
                          type: object
                        flexVolume:
                          properties:
                            driver:
                              type: string
                            fsType:
                              type: string
                            options:
                              additionalProperties:
                                type: string
                              type: object
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                          required:
                          - driver
                          type: object
                        flocker:
                          properties:
                            datasetName:
                              type: string
                            datasetUUID:
                              type: string
                          type: object
                        gcePersistentDisk:
                          properties:
                            fsType:
                              type: string
                            partition:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            pdName:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - pdName
                          type: object
                        gitRepo:
                          properties:
                            directory:
                              type: string
                            repository:
                              type: string
                            revision:
                              type: string
                          required:
                          - repository
                          type: object
                        glusterfs:
                          properties:
                            endpoints:
                              type: string
                            path:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - endpoints
                          - path
                          type: object
                        hostPath:
                          properties:
                            path:
                              type: string
                            type:
                              type: string
                          required:
                          - path
                          type: object
                        image:
                          properties:
                            pullPolicy:
                              type: string
                            reference:
                              type: string
                          type: object
                        iscsi:
                          properties:
                            chapAuthDiscovery:
                              type: boolean
                            chapAuthSession:
                              type: boolean
                            fsType:
                              type: string
                            initiatorName:
                              type: string
                            iqn:
                              type: string
                            iscsiInterface:
                              type: string
                            lun:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            portals:
                              items:
                                type: string
                              type: array
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            targetPortal:
                              type: string
                          required:
                          - iqn
                          - lun
                          - targetPortal
                          type: object
                        name:
                          type: string
                        nfs:
                          properties:
                            path:
                              type: string
                            readOnly:
                              type: boolean
                            server:
                              type: string
                          required:
                          - path
                          - server
                          type: object
                        persistentVolumeClaim:
                          properties:
                            claimName:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - claimName
                          type: object
                        photonPersistentDisk:
                          properties:
                            fsType:
                              type: string
                            pdID:
                              type: string
                          required:
                          - pdID
                          type: object
                        portworxVolume:
                          properties:
                            fsType:
                              type: string
                            readOnly:
                              type: boolean
                            volumeID:
                              type: string
                          required:
                          - volumeID
                          type: object
                        projected:
                          properties:
                            defaultMode:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            sources:
                              items:
                                properties:
                                  clusterTrustBundle:
                                    properties:
                                      labelSelector:
                                        properties:
                                          matchExpressions:
                                            items:
                                              properties:
                                                key:
                                                  type: string
                                                operator:
                                                  type: string
                                                values:
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            type: object
                                        type: object
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                      path:
                                        type: string
                                      signerName:
                                        type: string
                                    required:
                                    - path
                                    type: object
                                  configMap:
                                    properties:
                                      items:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            mode:
                                              format: int32
                                              maximum: 2147483647.0
                                              minimum: -2147483648.0
                                              type: integer
                                            path:
                                              type: string
                                          required:
                                          - key
                                          - path
                                          type: object
                                        type: array
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  downwardAPI:
                                    properties:
                                      items:
                                        items:
                                          properties:
                                            fieldRef:
                                              properties:
                                                apiVersion:
                                                  type: string
                                                fieldPath:
                                                  type: string
                                              required:
                                              - fieldPath
                                              type: object
                                            mode:
                                              format: int32
                                              maximum: 2147483647.0
                                              minimum: -2147483648.0
                                              type: integer
                                            path:
                                              type: string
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
                                          required:
                                          - path
                                          type: object
                                        type: array
                                    type: object
                                  secret:
                                    properties:
                                      items:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            mode:
                                              format: int32
                                              maximum: 2147483647.0
                                              minimum: -2147483648.0
                                              type: integer
                                            path:
                                              type: string
                                          required:
                                          - key
                                          - path
                                          type: object
                                        type: array
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  serviceAccountToken:
                                    properties:
                                      audience:
                                        type: string
                                      expirationSeconds:
                                        format: int64
                                        type: integer
                                      path:
                                        type: string
                                    required:
                                    - path
                                    type: object
                                type: object
                              type: array
                          type: object
                        quobyte:
                          properties:
                            group:
                              type: string
                            readOnly:
                              type: boolean
                            registry:
                              type: string
                            tenant:
                              type: string
                            user:
                              type: string
                            volume:
                              type: string
                          required:
                          - registry
                          - volume
                          type: object
                        rbd:
                          properties:
                            fsType:
                              type: string
                            image:
                              type: string
                            keyring:
                              type: string
                            monitors:
                              items:
                                type: string
                              type: array
                            pool:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            user:
                              type: string
                          required:
                          - image
                          - monitors
                          type: object
                        scaleIO:
                          properties:
                            fsType:
                              type: string
                            gateway:
                              type: string
                            protectionDomain:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            sslEnabled:
                              type: boolean
                            storageMode:
                              type: string
                            storagePool:
                              type: string
                            system:
                              type: string
                            volumeName:
                              type: string
                          required:
                          - gateway
                          - secretRef
                          - system
                          type: object
                        secret:
                          properties:
                            defaultMode:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                            items:
                              items:
                                properties:
                                  key:
                                    type: string
                                  mode:
                                    format: int32
                                    maximum: 2147483647.0
                                    minimum: -2147483648.0
                                    type: integer
                                  path:
                                    type: string
                                required:
                                - key
                                - path
                                type: object
                              type: array
                            optional:
                              type: boolean
                            secretName:
                              type: string
                          type: object
                        storageos:
                          properties:
                            fsType:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            volumeName:
                              type: string
                            volumeNamespace:
                              type: string
                          type: object
                        vsphereVolume:
                          properties:
                            fsType:
                              type: string
                            storagePolicyID:
                              type: string
                            storagePolicyName:
                              type: string
                            volumePath:
                              type: string
                          required:
                          - volumePath
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-validations:
                    - message: 'podTemplate.volumes: the names data, server-tls and peer-tls are reserved'
                      rule: self.all(v, !(v.name in ['data', 'server-tls', 'peer-tls']))
                type: object
              policy:
                description: |-
                  Prefix quotas, user limits and leader priorities. Changes apply without a restart. Rules that were set with
                  etcdctl stay, unless they are for a prefix, user or zone listed here.
                nullable: true
                properties:
                  leaderPriorities:
                    description: Leader priorities by zone. Members in other zones have priority 1.
                    items:
                      description: The leader priority of the members in a zone.
                      properties:
                        priority:
                          description: A healthy member with a higher priority takes the leadership. 0 avoids it.
                          format: int32
                          maximum: 2147483647.0
                          minimum: 0.0
                          type: integer
                        zone:
                          description: Value of the node label `topology.kubernetes.io/zone`.
                          maxLength: 63
                          pattern: ^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                          type: string
                      required:
                      - priority
                      - zone
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - zone
                    x-kubernetes-list-type: map
                  quotas:
                    description: Quotas of key prefixes. A write that would exceed one fails with "database space exceeded".
                    items:
                      description: The quota of a prefix. An omitted maximum means no limit.
                      properties:
                        maxBytes:
                          description: Maximum size of the current keys and values, such as `500Mi`.
                          maxLength: 24
                          nullable: true
                          pattern: ^[0-9]{1,15}(\.[0-9]{1,6})?([KMGT]i|[kMGT])?$
                          type: string
                        maxHistoryBytes:
                          description: Maximum size of the overwritten and deleted versions that aren't compacted yet.
                          maxLength: 24
                          nullable: true
                          pattern: ^[0-9]{1,15}(\.[0-9]{1,6})?([KMGT]i|[kMGT])?$
                          type: string
                        maxKeys:
                          description: Maximum number of keys.
                          format: int64
                          maximum: 1000000000000.0
                          minimum: 0.0
                          nullable: true
                          type: integer
                        prefix:
                          description: Prefix of the keys.
                          maxLength: 256
                          minLength: 1
                          type: string
                      required:
                      - prefix
                      type: object
                      x-kubernetes-validations:
                      - message: 'policy.quotas: give maxKeys, maxBytes or maxHistoryBytes'
                        rule: has(self.maxKeys) || has(self.maxBytes) || has(self.maxHistoryBytes)
                    maxItems: 256
                    type: array
                    x-kubernetes-list-map-keys:
                    - prefix
                    x-kubernetes-list-type: map
                  userLimits:
                    description: Request limits of users. Each member enforces them for the requests that it receives.
                    items:
                      description: The limits of a user. An omitted field means no limit.
                      properties:
                        maxExpensiveRanges:
                          description: Maximum number of concurrent expensive ranges.
                          format: int32
                          maximum: 2147483647.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        readsPerSecond:
                          description: Maximum rate of reads.
                          format: int32
                          maximum: 2147483647.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        user:
                          description: Name of a user, or the common name (CN) of a client certificate.
                          maxLength: 64
                          minLength: 1
                          type: string
                        writesPerSecond:
                          description: Maximum rate of writes.
                          format: int32
                          maximum: 2147483647.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                      required:
                      - user
                      type: object
                      x-kubernetes-validations:
                      - message: 'policy.userLimits: give readsPerSecond, writesPerSecond or maxExpensiveRanges'
                        rule: has(self.readsPerSecond) || has(self.writesPerSecond) || has(self.maxExpensiveRanges)
                      - message: 'policy.userLimits: the operator and its backups are root; give the application a user of its own'
                        rule: self.user != 'root'
                    maxItems: 256
                    type: array
                    x-kubernetes-list-map-keys:
                    - user
                    x-kubernetes-list-type: map
                type: object
              recovery:
                description: |-
                  Disaster recovery after permanent quorum loss: approves starting a new cluster from one surviving member. Each
                  approval applies once.
                nullable: true
                properties:
                  consent:
                    description: |-
                      The confirmation string shown in `status.message`: the cluster ID and a counter, which makes it valid for one
                      recovery only.
                    maxLength: 64
                    minLength: 1
                    type: string
                  survivor:
                    description: |-
                      Name of the member to recover from. Required only if no member responds, because the operator then can't compare
                      their Raft logs.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - consent
                type: object
                x-kubernetes-validations:
                - message: 'survivor is left over from the earlier consent, and may lack writes by now: remove it. To choose the same member, set it again afterwards'
                  rule: self.consent == oldSelf.consent || !has(self.survivor) || !has(oldSelf.survivor) || self.survivor != oldSelf.survivor
              repair:
                default:
                  auto: All
                  learnerTimeoutSeconds: 600
                  memberUnreachableAfterSeconds: 300
                description: Automatic replacement of failed members.
                properties:
                  auto:
                    default: All
                    description: |-
                      Which failed members are replaced. `DataLoss`: members whose data is lost or corrupt. `All`: also members
                      unreachable for `memberUnreachableAfterSeconds`, and members on a node that the quorum depends on. `Disabled`:
                      none.
                    enum:
                    - Disabled
                    - DataLoss
                    - All
                    type: string
                  learnerTimeoutSeconds:
                    default: 600
                    description: Seconds that a running learner has to catch up before it is replaced, plus one second per 10 MiB of database.
                    format: int64
                    maximum: 86400.0
                    minimum: 30.0
                    type: integer
                  memberUnreachableAfterSeconds:
                    default: 300
                    description: |-
                      Seconds after which an unreachable member counts as failed. A server that is starting gets one more second per
                      10 MiB of database.
                    format: int64
                    maximum: 86400.0
                    minimum: 10.0
                    type: integer
                type: object
              replicas:
                default: 3
                description: |-
                  Number of voting members. 0 hibernates the cluster: all pods stop and the PVCs are kept. Use an odd number; an
                  even one adds no fault tolerance.
                format: int32
                maximum: 9.0
                minimum: 0.0
                type: integer
              resizeInPlace:
                description: Applies a change of `resources` without a restart, where Kubernetes allows it.
                type: boolean
              resources:
                default: {}
                description: CPU and memory requests and limits of each member's container. Set the memory limit equal to the request.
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
              services:
                default:
                  client:
                    type: ClusterIP
                description: Services that expose the cluster.
                properties:
                  client:
                    default:
                      type: ClusterIP
                    description: Service for clients. It selects all voting members that are ready.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations, for example for a load balancer or for external-dns.
                        type: object
                      ipFamilyPolicy:
                        description: |-
                          IP family policy of the Service in a dual-stack Kubernetes cluster. Defaults to `SingleStack`, with the primary
                          IP family.
                        enum:
                        - SingleStack
                        - PreferDualStack
                        - RequireDualStack
                        - null
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional labels. The operator's own labels take precedence.
                        type: object
                      loadBalancerClass:
                        description: Class of the load balancer, which selects its implementation.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: CIDR ranges that may reach the load balancer, such as `10.0.0.0/8`.
                        items:
                          maxLength: 49
                          minLength: 1
                          type: string
                        maxItems: 64
                        type: array
                      type:
                        default: ClusterIP
                        description: Type of the Service.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: loadBalancerClass and loadBalancerSourceRanges need type LoadBalancer
                      rule: self.type == 'LoadBalancer' || (!has(self.loadBalancerClass) && !has(self.loadBalancerSourceRanges))
                  perMember:
                    description: Creates one Service per member, for clients and peers outside this Kubernetes cluster. Off if unset.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations, for example for a load balancer or for external-dns.
                        type: object
                      ipFamilyPolicy:
                        description: |-
                          IP family policy of the Service in a dual-stack Kubernetes cluster. Defaults to `SingleStack`, with the primary
                          IP family.
                        enum:
                        - SingleStack
                        - PreferDualStack
                        - RequireDualStack
                        - null
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional labels. The operator's own labels take precedence.
                        type: object
                      loadBalancerClass:
                        description: Class of the load balancer, which selects its implementation.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: CIDR ranges that may reach the load balancer, such as `10.0.0.0/8`.
                        items:
                          maxLength: 49
                          minLength: 1
                          type: string
                        maxItems: 64
                        type: array
                      type:
                        default: ClusterIP
                        description: Type of the Service.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: loadBalancerClass and loadBalancerSourceRanges need type LoadBalancer
                      rule: self.type == 'LoadBalancer' || (!has(self.loadBalancerClass) && !has(self.loadBalancerSourceRanges))
                type: object
              storage:
                default:
                  medium: Disk
                  reclaim:
                    onDelete: Retain
                    onReplace: Retain
                    onScaleDown: Delete
                  size: 8Gi
                description: Storage of each member.
                properties:
                  maxSize:
                    description: |-
                      Enables automatic PVC expansion up to this size, when a volume fills up or the database needs a larger quota.
                      The quota grows to at most half of it, unless `etcd.quotaBackendBytes` is set.
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    pattern: ^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$
                    type: string
                  medium:
                    default: Disk
                    description: |-
                      `Disk` stores data in PVCs. With `Memory`, a member loses its data when its pod is deleted, and losing all pods
                      loses everything. Immutable.
                    enum:
                    - Disk
                    - Memory
                    type: string
                  reclaim:
                    default:
                      onDelete: Retain
                      onReplace: Retain
                      onScaleDown: Delete
                    description: Whether PVCs that are no longer needed are retained or deleted.
                    properties:
                      onDelete:
                        default: Retain
                        description: What happens to the members' PVCs when the EtcdCluster is deleted.
                        enum:
                        - Retain
                        - Delete
                        type: string
                      onReplace:
                        default: Retain
                        description: What happens to the PVC of a failed member when it is replaced.
                        enum:
                        - Retain
                        - Delete
                        type: string
                      onScaleDown:
                        default: Delete
                        description: What happens to the PVC of a member removed by lowering `replicas`.
                        enum:
                        - Retain
                        - Delete
                        type: string
                    type: object
                  size:
                    default: 8Gi
                    description: |-
                      Size of each member's volume, from 64Mi to 64Ti. It must hold the database, the WAL and a snapshot. Increasing
                      it expands the PVCs while the cluster runs. Lowering it replaces the members, one at a time.
                    maxLength: 32
                    minLength: 1
                    pattern: ^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$
                    type: string
                  storageClassName:
                    description: |-
                      StorageClass of the PVCs. If unset, the default class applies; an empty string means no class. A change
                      replaces the members, one at a time.
                    maxLength: 253
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: storage.size must be from 64Mi to 64Ti; a number without a unit means bytes
                  rule: quantity(self.size).compareTo(quantity('64Mi')) >= 0 && quantity(self.size).compareTo(quantity('64Ti')) <= 0
                - message: storage.maxSize must be from storage.size to 64Ti
                  rule: '!has(self.maxSize) || (quantity(self.maxSize).compareTo(quantity(self.size)) >= 0 && quantity(self.maxSize).compareTo(quantity(''64Ti'')) <= 0)'
              takeover:
                description: |-
                  Lets `image` change from etcd's to Quorate's, and back until the takeover is finalized. If it is set, the
                  `quorate.io/takeover-*` annotations are ignored. Changes restart no member.
                nullable: true
                properties:
                  finalize:
                    default: false
                    description: |-
                      Switches to Quorate's peer protocol as soon as all members serve with Quorate's image. This is irreversible:
                      afterwards, the members can't return to etcd, and the field can't be unset.
                    type: boolean
                  from:
                    description: Repository of etcd's image, without tag or digest. Every other repository counts as Quorate's.
                    maxLength: 255
                    minLength: 1
                    pattern: ^([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?(:[0-9]{1,5})?/)?[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$
                    type: string
                  revertImage:
                    description: |-
                      The Quorate image that converts data back for etcd. Defaults to the operator's default image. Set it if the
                      members run a newer one.
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    pattern: ^[A-Za-z0-9][-A-Za-z0-9_.:/@]*$
                    type: string
                required:
                - from
                type: object
                x-kubernetes-validations:
                - message: takeover.revertImage must be an image of Quorate, but takeover.from says that it is etcd's
                  rule: '!has(self.revertImage) || !(self.revertImage == self.from || self.revertImage.startsWith(self.from + '':'') || self.revertImage.startsWith(self.from + ''@''))'
              tls:
                default:
                  client:
                    allowPlaintext: false
                    mode: Auto
                  clientGraceSeconds: 300
                  peer:
                    mode: Auto
                description: TLS and mTLS for client and peer connections.
                properties:
                  client:
                    default:
                      allowPlaintext: false
                      mode: Auto
                    description: mTLS between clients and members.
                    properties:
                      allowPlaintext:
                        default: false
                        description: |-
                          Also serves plaintext on the client port, so that clients can move to TLS one at a time. Not allowed with mode
                          `Disabled`.
                        type: boolean
                      clientSecret:
                        description: |-
                          For mode `Secret`: Secret with the operator's client certificate (`tls.crt`, `tls.key`) and the CA that verifies
                          the server certificate (`ca.crt`).
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      extraNames:
                        description: |-
                          Additional DNS names and IP addresses (SANs) for the server certificate. Write non-ASCII names in Punycode
                          (`xn--…`).
                        items:
                          maxLength: 253
                          minLength: 1
                          pattern: ^([0-9A-Fa-f.:]+|(\*\.)?[A-Za-z0-9_]([-A-Za-z0-9_.]*[A-Za-z0-9_])?)$
                          type: string
                        maxItems: 32
                        type: array
                      issuerRef:
                        description: 'For mode `CertManager`: the cert-manager issuer.'
                        nullable: true
                        properties:
                          group:
                            default: cert-manager.io
                            description: API group of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            default: Issuer
                            description: 'Kind of the issuer: `Issuer` in the cluster''s namespace, or `ClusterIssuer`.'
                            maxLength: 63
                            minLength: 1
                            type: string
                          name:
                            description: Name of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      mode:
                        default: Auto
                        description: Source of the certificates.
                        enum:
                        - Auto
                        - Secret
                        - CertManager
                        - Disabled
                        type: string
                      serverSecret:
                        description: |-
                          For mode `Secret`: Secret with the server certificate (`tls.crt`, `tls.key`) and the CA that verifies client
                          certificates (`ca.crt`).
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'tls.client: mode Secret needs serverSecret and clientSecret'
                      rule: self.mode != 'Secret' || (has(self.serverSecret) && has(self.clientSecret))
                    - message: 'tls.client: serverSecret and clientSecret need mode Secret'
                      rule: self.mode == 'Secret' || (!has(self.serverSecret) && !has(self.clientSecret))
                    - message: 'tls.client: mode CertManager needs issuerRef, and no other mode takes it'
                      rule: (self.mode == 'CertManager') == has(self.issuerRef)
                    - message: 'tls.client.allowPlaintext: with mode Disabled members serve only plain text; leave it out'
                      rule: self.mode != 'Disabled' || !self.allowPlaintext
                  clientGraceSeconds:
                    default: 300
                    description: |-
                      Seconds that clients get to reload their Secret during a CA rotation. The operator waits this long before
                      members present certificates from the new CA, and again before it removes the old CA.
                    format: int64
                    maximum: 604800.0
                    minimum: 0.0
                    type: integer
                  peer:
                    default:
                      mode: Auto
                    description: mTLS between members.
                    properties:
                      extraNames:
                        description: |-
                          Additional DNS names and IP addresses (SANs) for the peer certificate. Write non-ASCII names in Punycode
                          (`xn--…`).
                        items:
                          maxLength: 253
                          minLength: 1
                          pattern: ^([0-9A-Fa-f.:]+|(\*\.)?[A-Za-z0-9_]([-A-Za-z0-9_.]*[A-Za-z0-9_])?)$
                          type: string
                        maxItems: 32
                        type: array
                      issuerRef:
                        description: 'For mode `CertManager`: the cert-manager issuer.'
                        nullable: true
                        properties:
                          group:
                            default: cert-manager.io
                            description: API group of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            default: Issuer
                            description: 'Kind of the issuer: `Issuer` in the cluster''s namespace, or `ClusterIssuer`.'
                            maxLength: 63
                            minLength: 1
                            type: string
                          name:
                            description: Name of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      mode:
                        default: Auto
                        description: Source of the certificates.
                        enum:
                        - Auto
                        - Secret
                        - CertManager
                        - Disabled
                        type: string
                      secret:
                        description: 'For mode `Secret`: Secret with the peer certificate (`tls.crt`, `tls.key`) and its CA (`ca.crt`).'
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'tls.peer: mode Secret needs secret, and no other mode takes it'
                      rule: (self.mode == 'Secret') == has(self.secret)
                    - message: 'tls.peer: mode CertManager needs issuerRef, and no other mode takes it'
                      rule: (self.mode == 'CertManager') == has(self.issuerRef)
                type: object
              version:
                description: |-
                  etcd version whose API the members serve, such as `3.7.3`. Defaults to that of the operator's default image.
                  Upgrade one minor version at a time. Downgrades below the cluster's current minor version are rejected.
                maxLength: 16
                nullable: true
                pattern: ^v?3\.[0-9]{1,3}\.[0-9]{1,3}$
                type: string
            type: object
            x-kubernetes-validations:
            - message: storage.medium can't be changed
              rule: self.storage.medium == oldSelf.storage.medium
            - message: 'cutOver can''t be unset: clients may have written'
              rule: '!oldSelf.cutOver || self.cutOver || !has(self.bootstrap) || !(has(self.bootstrap.migrate) || has(self.bootstrap.join))'
            - message: 'cutOver needs bootstrap.migrate or bootstrap.join: there is nothing to take over from'
              rule: '!self.cutOver || (has(self.bootstrap) && (has(self.bootstrap.migrate) || has(self.bootstrap.join)))'
            - message: 'etcd.autoCompaction has to wait until cutOver is set: what was compacted here can''t be compared with the source etcd'
              rule: self.cutOver || !has(self.bootstrap) || !has(self.bootstrap.migrate) || !has(self.etcd.autoCompaction)
            - message: replicas can't be 0 during a migration
              rule: '!has(self.bootstrap) || !has(self.bootstrap.migrate) || self.replicas > 0 || self.cutOver'
            - message: 'replicas can''t be 0 during a join: to abort it, delete the EtcdCluster'
              rule: '!has(self.bootstrap) || !has(self.bootstrap.join) || self.replicas > 0 || self.cutOver'
            - message: 'auth.enabled needs tls.client with a mode other than Disabled and without allowPlaintext, or else auth.rootSecret: name a Secret with the password of root if passwords may be sent in plain text'
              rule: '!self.auth.enabled || has(self.auth.rootSecret) || (self.tls.client.mode != ''Disabled'' && !self.tls.client.allowPlaintext)'
            - message: bootstrap.volumes needs storage.medium Disk
              rule: '!has(self.bootstrap) || !has(self.bootstrap.volumes) || self.storage.medium == ''Disk'''
            - message: 'replicas can''t be 0 with storage.medium Memory: all data would be lost'
              rule: self.replicas > 0 || self.storage.medium == 'Disk'
            - message: image.tag names another release than version; give one of them
              rule: '!has(self.version) || !has(self.image.tag) || !self.image.tag.matches(''^v?[0-9]+[.][0-9]+[.][0-9]+'') || self.image.tag.matches(''^v?'' + self.version.replace(''v'', '''').replace(''.'', ''[.]'') + ''([^0-9]|$)'')'
            - message: etcd.quotaBackendBytes must be less than storage.size, which also holds the WAL
              rule: '!has(self.etcd.quotaBackendBytes) || double(self.etcd.quotaBackendBytes) < quantity(self.storage.size).asApproximateFloat()'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the cluster. Automation should read `conditions`; `phase` is a summary for humans.
            nullable: true
            properties:
              auth:
                description: Users and roles that the operator has created.
                nullable: true
                properties:
                  clusterId:
                    description: |-
                      ID of the cluster in which the passwords were set, in hexadecimal. Restored data contains other passwords, so
                      the operator sets them again when the ID changes.
                    nullable: true
                    type: string
                  enabled:
                    default: false
                    description: Whether the operator has enabled authentication.
                    type: boolean
                  roles:
                    description: Managed roles, which the operator deletes when they are removed from the spec.
                    items:
                      type: string
                    type: array
                    x-kubernetes-list-type: set
                  rootSecret:
                    description: Secret with the password of `root`.
                    nullable: true
                    type: string
                  users:
                    description: '`root` and the managed users, which the operator deletes when they are removed from the spec.'
                    items:
                      description: A user that the operator has created.
                      properties:
                        name:
                          description: Name of the user.
                          type: string
                        password:
                          description: 'Source of the password: UID, resource version and key of the Secret. `none` means that the user has no password.'
                          nullable: true
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
              certificates:
                description: Expiry and trusted CAs of each TLS Secret.
                items:
                  description: A Secret with certificates.
                  properties:
                    authorities:
                      default: []
                      description: |-
                        Fingerprints of the CAs in this Secret's `ca.crt`: the first eight bytes of each SHA-256. During a CA rotation,
                        both the old and the new CA are listed.
                      items:
                        type: string
                      type: array
                    notAfter:
                      description: Expiry time of the certificate, as RFC 3339.
                      type: string
                    secret:
                      description: Name of the Secret.
                      type: string
                  required:
                  - notAfter
                  - secret
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - secret
                x-kubernetes-list-type: map
              clientEndpoint:
                description: Client URL inside the Kubernetes cluster.
                nullable: true
                type: string
              clientSecret:
                description: Secret with a client certificate, its key and the CA bundle.
                nullable: true
                type: string
              clusterId:
                description: Cluster ID in hexadecimal. It is set at bootstrap, and only an EtcdRestore changes it.
                nullable: true
                type: string
              conditions:
                description: Conditions of the cluster.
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
                description: Size of the largest member's database, rounded.
                maxLength: 32
                nullable: true
                type: string
              image:
                description: 'Image for new members: the one in the spec, or the previous one if the version change was rejected.'
                nullable: true
                type: string
              join:
                description: Progress of `bootstrap.join`. It stays when `bootstrap` is removed.
                nullable: true
                properties:
                  oldMembers:
                    description: Names of the members that this EtcdCluster doesn't manage.
                    items:
                      type: string
                    type: array
                  phase:
                    description: Phase of the adoption.
                    enum:
                    - Joining
                    - Joined
                    - CuttingOver
                    - Done
                    type: string
                required:
                - phase
                type: object
              lastCorruption:
                description: The last member that had corrupt or incomplete data.
                nullable: true
                properties:
                  member:
                    description: Name of the member.
                    type: string
                  message:
                    description: What happened.
                    type: string
                  time:
                    description: Time at which it happened, or at which the operator noticed it.
                    format: date-time
                    type: string
                required:
                - member
                - message
                - time
                type: object
              lastOomKill:
                description: The last member that was killed for lack of memory.
                nullable: true
                properties:
                  member:
                    description: Name of the member.
                    type: string
                  message:
                    description: What happened.
                    type: string
                  time:
                    description: Time at which it happened, or at which the operator noticed it.
                    format: date-time
                    type: string
                required:
                - member
                - message
                - time
                type: object
              lastReplacement:
                description: The last member that was replaced.
                nullable: true
                properties:
                  member:
                    description: Name of the member.
                    type: string
                  message:
                    description: What happened.
                    type: string
                  time:
                    description: Time at which it happened, or at which the operator noticed it.
                    format: date-time
                    type: string
                required:
                - member
                - message
                - time
                type: object
              leader:
                description: Name of the leader.
                nullable: true
                type: string
              maintenance:
                description: Automatic changes made because the database or a volume was full.
                nullable: true
                properties:
                  compactedRevision:
                    description: Revision of the operator's last compaction.
                    format: int64
                    nullable: true
                    type: integer
                  quotaBackendBytes:
                    description: Backend quota in bytes, if the operator has raised it.
                    format: int64
                    nullable: true
                    type: integer
                  volumesGrown:
                    description: Time of the last automatic PVC expansion request.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              members:
                description: Members of the cluster, including those that are joining or leaving.
                items:
                  description: A member of the cluster.
                  properties:
                    databaseSize:
                      description: Size of the member's database, rounded.
                      nullable: true
                      type: string
                    defragmented:
                      description: Time at which the operator last defragmented the member's database.
                      format: date-time
                      nullable: true
                      type: string
                    id:
                      description: Member ID in hexadecimal. Unset until the member is in the member list.
                      nullable: true
                      type: string
                    lag:
                      description: |-
                        Lag of the member's applied index relative to the leader's, in Raft entries, rounded down to a power of ten. 0
                        if below 1000.
                      format: int64
                      nullable: true
                      type: integer
                    message:
                      description: Problem that prevents the member from running.
                      nullable: true
                      type: string
                    name:
                      description: Name of the member. Its EtcdMember and its pod have the same name.
                      type: string
                    node:
                      description: Node on which the member's pod runs.
                      nullable: true
                      type: string
                    ready:
                      default: false
                      description: Whether the member responds and has a leader.
                      type: boolean
                    role:
                      description: Raft role. Unset until the member is in the member list.
                      enum:
                      - Leader
                      - Follower
                      - Learner
                      - null
                      nullable: true
                      type: string
                    version:
                      description: etcd version whose API the member serves.
                      nullable: true
                      type: string
                  required:
                  - name
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              message:
                description: Human-readable progress, or what is wrong and how to fix it.
                nullable: true
                type: string
              migration:
                description: Progress of the migration from another etcd.
                nullable: true
                properties:
                  hashKv:
                    description: HashKV at `revision`, which matched in both clusters.
                    format: int64
                    nullable: true
                    type: integer
                  lag:
                    description: Number of revisions by which this cluster lags, rounded down to a power of ten. 0 if there are fewer than 10.
                    format: int64
                    nullable: true
                    type: integer
                  message:
                    description: Problem that prevents the migration, or the result of the migration.
                    nullable: true
                    type: string
                  phase:
                    description: Phase of the migration.
                    enum:
                    - Copying
                    - Following
                    - Done
                    - Diverged
                    type: string
                  revision:
                    description: Revision at the cutover.
                    format: int64
                    nullable: true
                    type: integer
                required:
                - phase
                type: object
              observedGeneration:
                description: The `metadata.generation` that this status reflects.
                format: int64
                nullable: true
                type: integer
              phase:
                description: Phase of the cluster.
                enum:
                - Hibernated
                - Paused
                - Deleting
                - Forming
                - Running
                - Changing
                - Degraded
                - Unavailable
                - Invalid
                nullable: true
                type: string
              placement:
                description: How the members are spread over nodes.
                nullable: true
                properties:
                  distinctNodes:
                    description: |-
                      Number of members when each last had a node to itself. Up to this many `replicas`, a member waits for a free
                      node instead of sharing one.
                    format: int32
                    nullable: true
                    type: integer
                  moveFailed:
                    description: Time at which a member last couldn't be moved to another node. The next attempt follows an hour later.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              policy:
                description: Rules that the operator manages. It removes them when they are removed from `spec.policy`.
                nullable: true
                properties:
                  leaderPriorities:
                    additionalProperties:
                      format: int32
                      type: integer
                    description: Managed leader priorities, by member name.
                    type: object
                  quotas:
                    description: Prefixes of the managed quotas.
                    items:
                      type: string
                    type: array
                  userLimits:
                    description: Users of the managed limits.
                    items:
                      type: string
                    type: array
                type: object
              ready:
                description: Ready and desired voting members, such as `2/3`.
                nullable: true
                type: string
              readyReplicas:
                default: 0
                description: Number of ready voting members.
                format: int32
                type: integer
              recovery:
                description: The last disaster recovery after quorum loss.
                nullable: true
                properties:
                  isDone:
                    description: Whether the surviving member serves again.
                    type: boolean
                  number:
                    description: Number of recoveries so far, including this one.
                    format: int64
                    type: integer
                  started:
                    description: Time at which the recovery started.
                    format: date-time
                    type: string
                  survivor:
                    description: Name of the member whose data was used.
                    type: string
                required:
                - isDone
                - number
                - started
                - survivor
                type: object
              replicas:
                default: 0
                description: Number of members with a pod.
                format: int32
                type: integer
              replicasBeforeHibernation:
                description: Value of `spec.replicas` before hibernation. Set only while `spec.replicas` is 0.
                format: int32
                nullable: true
                type: integer
              restoreWarning:
                description: What the data of `bootstrap` may lack, such as recorded changes that `select` has left out.
                nullable: true
                type: string
              restored:
                description: Origin of the cluster's data, if it was restored or migrated.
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
              selector:
                description: Label selector for the members' pods.
                nullable: true
                type: string
              step:
                description: The reconcile step in progress.
                nullable: true
                properties:
                  kind:
                    description: Name of the step.
                    type: string
                  member:
                    description: Name of the affected member.
                    nullable: true
                    type: string
                  reason:
                    description: Why the step is needed.
                    type: string
                  since:
                    description: Start time of the step.
                    format: date-time
                    type: string
                required:
                - kind
                - reason
                - since
                type: object
              update:
                description: The pending or last rolling update to the operator's defaults.
                nullable: true
                properties:
                  defaultImage:
                    description: Default image of the members. It changes when an update starts.
                    type: string
                  id:
                    description: ID of the update, derived from the operator's release and default image. It is the same for all clusters.
                    type: string
                  message:
                    description: Why the update is pending or failed.
                    nullable: true
                    type: string
                  phase:
                    description: Phase of the update. Empty if this cluster doesn't need it.
                    enum:
                    - Done
                    - Waiting
                    - Running
                    - Failed
                    nullable: true
                    type: string
                  pods:
                    description: |-
                      Hash of the desired pods. Pods aren't restarted for differences caused only by the operator's new defaults until
                      the update starts.
                    nullable: true
                    type: string
                  started:
                    description: Start time of the update in progress. Unset after it ends.
                    format: date-time
                    nullable: true
                    type: string
                required:
                - defaultImage
                - id
                type: object
              version:
                description: Lowest etcd version among the members.
                nullable: true
                type: string
              volumeSize:
                description: Size of the smallest member volume. A lower `spec.storage.size` replaces the members.
                maxLength: 32
                nullable: true
                type: string
              voters:
                default: 0
                description: Number of voting members, according to the cluster's own member list.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: EtcdCluster
        type: object
        x-kubernetes-validations:
        - message: a cluster's name may have 40 characters at most, because members' names begin with it
          rule: size(self.metadata.name) <= 40
        - message: 'a cluster''s name is used in host names: use lower-case letters, digits and hyphens, and begin with a letter'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - fieldPath: .spec.storage.size
          message: storage.size may shrink below status.volumeSize only in a running cluster with PVCs, to at least four times status.databaseSize and twice status.maintenance.quotaBackendBytes
          rule: quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(self.status) && has(self.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0) || (self.spec.storage.medium == 'Disk' && has(self.status) && has(self.status.databaseSize) && quantity(self.spec.storage.size).asApproximateFloat() >= 4.0 * quantity(self.status.databaseSize.replace('<', '')).asApproximateFloat() && (!has(self.status.maintenance) || !has(self.status.maintenance.quotaBackendBytes) || quantity(self.spec.storage.size).asApproximateFloat() >= 2.0 * double(self.status.maintenance.quotaBackendBytes)))
        - fieldPath: .spec.bootstrap
          message: bootstrap can't be changed, except that auto can be added or edited. Once the cluster has formed and any migration or join is done, it can be removed or become auto, unless it is spanning
          rule: (has(self.spec.bootstrap) == has(oldSelf.spec.bootstrap) && (!has(self.spec.bootstrap) || self.spec.bootstrap == oldSelf.spec.bootstrap)) || (has(self.spec.bootstrap) && has(self.spec.bootstrap.auto) && (!has(oldSelf.spec.bootstrap) || has(oldSelf.spec.bootstrap.auto))) || (has(oldSelf.status) && has(oldSelf.status.clusterId) && (!has(self.spec.bootstrap) || has(self.spec.bootstrap.auto)) && (!has(oldSelf.spec.bootstrap) || (!has(oldSelf.spec.bootstrap.spanning) && (!has(oldSelf.spec.bootstrap.migrate) || (has(oldSelf.status.migration) && oldSelf.status.migration.phase == 'Done')) && (!has(oldSelf.spec.bootstrap.join) || (has(oldSelf.status.join) && oldSelf.status.join.phase == 'Done')))))
        - fieldPath: .spec.takeover
          message: 'takeover.finalize can''t be unset: the takeover is finalized, and the members can''t return to etcd'
          rule: '!has(oldSelf.spec.takeover) || !oldSelf.spec.takeover.finalize || (oldSelf.spec.replicas == 1 && !(has(oldSelf.spec.bootstrap) && has(oldSelf.spec.bootstrap.spanning))) || (has(self.spec.takeover) && self.spec.takeover.finalize) || !has(oldSelf.status) || !has(oldSelf.status.conditions) || !oldSelf.status.conditions.exists(c, c.type == ''Takeover'' && c.reason == ''Finalized'')'
        - fieldPath: .spec.takeover
          message: takeover can't be removed yet, or etcd could start on Quorate's data. To go back, change only spec.image, and wait for the stage Etcd
          rule: '!has(oldSelf.spec.takeover) || has(self.spec.takeover) || !has(oldSelf.status) || !has(oldSelf.status.conditions) || !oldSelf.status.conditions.exists(c, c.type == ''Takeover'' && c.reason != ''Etcd'') || (oldSelf.status.conditions.exists(c, c.type == ''Takeover'' && c.reason == ''Finalized'') && !(has(self.spec.image.repository) && self.spec.image.repository == oldSelf.spec.takeover.from))'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
