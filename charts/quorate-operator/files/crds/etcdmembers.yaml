apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdmembers.quorate.io
spec:
  group: quorate.io
  names:
    kind: EtcdMember
    plural: etcdmembers
    shortNames:
    - em
    singular: etcdmember
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .spec.begins
      name: Begins
      type: string
    - jsonPath: .spec.id
      name: Id
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: The operator's record of one member of an EtcdCluster. Managed by the operator; do not edit.
        properties:
          spec:
            description: One member of a cluster. The operator creates and deletes these resources; users shouldn't edit them.
            properties:
              begins:
                description: 'Start mode: whether the member may bootstrap or join a cluster with an empty data directory.'
                enum:
                - Forming
                - Joining
                - Recovering
                - Joined
                type: string
              cluster:
                description: Name of the cluster.
                type: string
              id:
                description: Member ID in hexadecimal. Set once the member is in the member list.
                nullable: true
                type: string
              incarnation:
                description: UID of the EtcdRestore that created the member's cluster. Empty before the first restore.
                nullable: true
                type: string
              initialCluster:
                description: Value of `--initial-cluster`. Set once the member is in the member list; its pod is created only then.
                nullable: true
                type: string
              leaves:
                description: Why a member is removed. It determines whether the PVC is retained.
                enum:
                - ScaleDown
                - Replaced
                - Restored
                nullable: true
                type: string
              peerUrl:
                description: Advertised peer URL.
                type: string
              token:
                description: |-
                  Initial cluster token. Member IDs depend on it, so that a volume from an earlier cluster of the same name can't
                  join.
                type: string
            required:
            - begins
            - cluster
            - peerUrl
            - token
            type: object
        required:
        - spec
        title: EtcdMember
        type: object
    served: true
    storage: true
