# The source of the LeaderQuorum resource. The chart's copy and manifests/install.yaml are rendered from this file.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: leaderquorums.leaderlease.dev
spec:
  group: leaderlease.dev
  scope: Cluster
  names:
    kind: LeaderQuorum
    listKind: LeaderQuorumList
    plural: leaderquorums
    singular: leaderquorum
    shortNames: [lq]
    categories: [leadership]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.total}
      additionalPrinterColumns:
        - {name: Healthy, type: string, jsonPath: .status.summary, description: 'Healthy nodes and all nodes, for example 3/3.'}
        - {name: Can Lose, type: integer, jsonPath: .status.nodeFailuresTolerated, description: 'Further node failures that the quorum tolerates.'}
        - {name: Available, type: string, jsonPath: '.status.conditions[?(@.type=="Available")].status', description: 'A majority answers.'}
        - {name: Epoch, type: integer, jsonPath: .status.epoch, description: 'Number of the current membership.'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp, description: 'When this object was created.'}
        - {name: Can Lose Hosts, type: integer, jsonPath: .status.failuresTolerated, description: 'Further host failures that the quorum tolerates in the worst case.'}
        - {name: Progress, type: string, jsonPath: .status.progress, description: 'Current step of a resize or a replacement.'}
        - {name: Reason, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Available")].reason', description: 'Why it is available or not.'}
        - {name: Cluster, type: string, priority: 1, jsonPath: .status.clusterUID, description: 'UUID that the nodes store on their disks.'}
      schema:
        openAPIV3Schema:
          type: object
          description: |-
            LeaderQuorum describes the nodes that grant leases. Its name has at most 63 characters and no dots.
          required: [spec]
          x-kubernetes-validations:
            - rule: self.metadata.name.size() <= 63 && !self.metadata.name.contains('.')
              messageExpression: >-
                'metadata.name "' + self.metadata.name + '" must have at most 63 lower-case letters, digits and "-", and no dots, because LeaderLeases name it in spec.quorum'
          properties:
            apiVersion: {type: string, description: 'Version of the schema of this object.'}
            kind: {type: string, description: 'LeaderQuorum.'}
            metadata: {type: object}
            spec:
              type: object
              description: Desired state.
              required: [endpoints]
              x-kubernetes-validations:
                - rule: "!has(oldSelf.clusterUID) || has(self.clusterUID)"
                  message: 'clusterUID cannot be removed: the nodes store it on their disks'
              properties:
                replicas:
                  type: integer
                  format: int32
                  default: 3
                  description: Number of nodes. 1, 3, 5, 7 or 9. When it changes, the operator resizes the quorum of its own installation.
                  x-kubernetes-validations:
                    - rule: self >= 1 && self <= 9 && self % 2 == 1
                      message: 'replicas must be 1, 3, 5, 7 or 9: an even number of nodes tolerates no more failures than the next lower odd number'
                clusterUID:
                  type: string
                  maxLength: 36
                  description: UUID that the nodes store at their first start. It cannot be changed or removed.
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: 'clusterUID cannot be changed: the nodes store it on their disks; create another LeaderQuorum for new nodes'
                    - rule: self.matches('^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$')
                      messageExpression: >-
                        'clusterUID "' + self + '" is not a UUID: use 36 lower-case characters, for example from uuidgen'
                endpoints:
                  type: array
                  minItems: 1
                  maxItems: 32
                  description: Client addresses of the nodes, as host:port.
                  x-kubernetes-list-type: set
                  items:
                    type: string
                    maxLength: 253
                    x-kubernetes-validations:
                      - rule: self.matches('^([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?|\\[[0-9a-fA-F:.]+\\]):[0-9]{1,5}$') && int(self.split(':')[self.split(':').size() - 1]) >= 1 && int(self.split(':')[self.split(':').size() - 1]) <= 65535
                        messageExpression: >-
                          'endpoint "' + self + '" must be host:port, for example leaderlease-0.leaderlease.leaderlease-system.svc:7400'
            status:
              type: object
              description: State of the nodes, as last seen by the operator.
              properties:
                observedGeneration: {type: integer, format: int64, description: 'Generation of the spec that this status is based on.'}
                clusterUID: {type: string, description: 'UUID that the nodes store on their disks.'}
                epoch: {type: integer, format: int64, description: 'Number of the current membership. Rises with every change.'}
                healthy: {type: integer, format: int32, description: 'Number of members that work together. A stalled disk lowers it, and so does a broken link. The condition Impaired names stalled disks and broken links.'}
                total: {type: integer, format: int32, description: 'Number of members.'}
                nodeFailuresTolerated: {type: integer, format: int32, description: 'Further node failures that the quorum tolerates.'}
                # The operator of 0.14.0 writes this field during an upgrade. Without it, the API server refuses the whole status.
                canLose: {type: integer, format: int32, description: 'No longer written. Read nodeFailuresTolerated.'}
                failuresTolerated: {type: integer, format: int32, description: 'Further host failures that the quorum tolerates in the worst case. Absent if this operator does not manage the nodes.'}
                summary: {type: string, description: 'Healthy members and all members, for example 3/3.'}
                progress: {type: string, description: 'Current step of a resize or a replacement. Absent if there is none.'}
                ballotHighest: {type: integer, format: int64, description: 'Highest ballot number at the time of this status.'}
                access:
                  type: object
                  description: How `kubectl leaderlease` reaches the nodes. Absent if this operator does not manage the nodes.
                  properties:
                    namespace: {type: string, description: 'Namespace of the nodes and of the two ServiceAccounts.'}
                    statefulSet: {type: string, description: 'StatefulSet of the nodes.'}
                    podSelector: {type: string, description: 'Label selector for the pods of the nodes.'}
                    port: {type: integer, format: int32, description: 'Client port of the nodes.'}
                    ca: {type: string, description: 'Certificates of the CAs of the nodes, in PEM format. Absent without TLS.'}
                    audience: {type: string, description: 'Audience of the tokens that the nodes accept. Absent if they verify no tokens.'}
                    viewer: {type: string, description: 'ServiceAccount whose tokens may only read. Absent if the nodes verify no tokens.'}
                    administrator: {type: string, description: 'ServiceAccount whose tokens may do everything. Absent if the nodes verify no tokens.'}
                members:
                  type: array
                  maxItems: 32
                  description: The members, and the nodes that wait to become members.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    required: [name]
                    properties:
                      name: {type: string, description: 'Name of the node.'}
                      uid: {type: string, description: 'UUID of the member, from its disk.'}
                      health: {type: string, enum: [Healthy, Unreachable, Unknown], description: 'Healthy if the other members can reach it. Unknown if its disk is stalled, one of its links is broken, or no node answers.'}
                      role: {type: string, enum: [Member, Learner, Leaving], description: 'A Learner copies the data and has no vote; if it replaces a lost member, uid and health are those of that member. A Leaving member is about to be removed.'}
                      roleTime: {type: string, format: date-time, description: 'When the operator first saw the node in this role.'}
                      progressPercent: {type: integer, format: int32, description: 'Share of the data that a learner has copied.'}
                      version: {type: string, description: 'Software version of the node.'}
                      incarnation: {type: integer, format: int64, description: 'Number of times that the node has started.'}
                conditions:
                  type: array
                  maxItems: 16
                  description: Conditions of this object. `leaderlease help conditions` explains each one.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, lastTransitionTime, reason, message]
                    properties:
                      type: {type: string, maxLength: 316, description: 'Type of the condition.'}
                      status: {type: string, enum: ["True", "False", Unknown], description: 'True, False or Unknown.'}
                      observedGeneration: {type: integer, format: int64, minimum: 0, description: 'Generation of the spec that this condition is based on.'}
                      lastTransitionTime: {type: string, format: date-time, description: 'When the status last changed.'}
                      reason: {type: string, minLength: 1, maxLength: 1024, description: 'Reason as one word, for programs.'}
                      message: {type: string, maxLength: 32768, description: 'Reason as a sentence, for people.'}
