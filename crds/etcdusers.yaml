apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdusers.quorate.io
spec:
  group: quorate.io
  names:
    kind: EtcdUser
    plural: etcdusers
    shortNames:
    - eu
    singular: etcduser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterName
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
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
        description: An application's access to prefixes of an EtcdCluster.
        properties:
          spec:
            description: |-
              Gives an application access to prefixes of a cluster, and a Secret with all that it needs to connect. Deleting the
              resource revokes the access, and keeps the keys.
            properties:
              authentication:
                default: Certificate
                description: How the application authenticates. A cluster without client TLS needs `Password`.
                enum:
                - Certificate
                - Password
                type: string
              clusterName:
                description: Name of the EtcdCluster, which needs `auth.enabled`. Immutable.
                maxLength: 40
                minLength: 1
                type: string
              clusterNamespace:
                description: Namespace of the EtcdCluster, if it isn't this one. Its `allowedNamespaces` must list this one. Immutable.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              limits:
                description: Request limits. Each member enforces them for the requests that it receives.
                nullable: true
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
                  writesPerSecond:
                    description: Maximum rate of writes.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: 'limits: give readsPerSecond, writesPerSecond or maxExpensiveRanges'
                  rule: has(self.readsPerSecond) || has(self.writesPerSecond) || has(self.maxExpensiveRanges)
              prefixes:
                description: The keys that the application may use.
                items:
                  description: A prefix, and the access to it.
                  properties:
                    access:
                      default: ReadWrite
                      description: Type of access granted.
                      enum:
                      - Read
                      - Write
                      - ReadWrite
                      type: string
                    prefix:
                      description: 'Prefix of the keys. End it with a separator: `app` also matches `apple/`.'
                      maxLength: 256
                      minLength: 1
                      type: string
                    quota:
                      description: Quota of the prefix, unless the cluster's `policy` has one for it.
                      nullable: true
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
                      type: object
                      x-kubernetes-validations:
                      - message: 'quota: give maxKeys, maxBytes or maxHistoryBytes'
                        rule: has(self.maxKeys) || has(self.maxBytes) || has(self.maxHistoryBytes)
                  required:
                  - prefix
                  type: object
                maxItems: 16
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - prefix
                x-kubernetes-list-type: map
              secretName:
                description: Name of the Secret to create. Defaults to the name of this resource. Immutable.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                type: string
            required:
            - clusterName
            - prefixes
            type: object
            x-kubernetes-validations:
            - message: 'clusterName, clusterNamespace and secretName can''t be changed: create a new EtcdUser'
              rule: self.clusterName == oldSelf.clusterName && has(self.clusterNamespace) == has(oldSelf.clusterNamespace) && (!has(self.clusterNamespace) || self.clusterNamespace == oldSelf.clusterNamespace) && has(self.secretName) == has(oldSelf.secretName) && (!has(self.secretName) || self.secretName == oldSelf.secretName)
          status:
            default:
              observedGeneration: -1
            description: State of an application's access.
            nullable: true
            properties:
              conditions:
                description: Conditions of the user.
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
              message:
                description: What blocks the access and how to fix it, or that it works.
                nullable: true
                type: string
              observedGeneration:
                description: The `metadata.generation` that this status reflects.
                format: int64
                nullable: true
                type: integer
              userName:
                description: Name of the user and of its role in etcd, as in the audit log.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: EtcdUser
        type: object
    served: true
    storage: true
    subresources:
      status: {}
