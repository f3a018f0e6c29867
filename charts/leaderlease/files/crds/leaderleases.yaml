# The source of the LeaderLease resource. The chart's copy and manifests/install.yaml are rendered from this file.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: leaderleases.leaderlease.dev
spec:
  group: leaderlease.dev
  scope: Namespaced
  names:
    kind: LeaderLease
    listKind: LeaderLeaseList
    plural: leaderleases
    singular: leaderlease
    shortNames: [ll]
    categories: [leadership]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      selectableFields:
        - jsonPath: .spec.quorum
      additionalPrinterColumns:
        - {name: Holder, type: string, jsonPath: .status.holder.identity, description: 'The current leader.'}
        - {name: Term, type: integer, jsonPath: .status.term, description: 'The fencing token of the latest grant.'}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status', description: 'True if the lease is declared, its quorum is available, and it has a leader whose application has not failed; see spec.readyWhen.'}
        - {name: Since, type: date, jsonPath: .status.acquireTime, description: 'Time of the grant.'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp, description: 'When this object was created.'}
        - {name: Reason, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].reason', description: 'Why it is ready or not.'}
        - {name: Quorum, type: string, priority: 1, jsonPath: .status.quorum.summary, description: 'Healthy nodes and all nodes of the quorum, for example 3/3.'}
        - {name: Cause, type: string, jsonPath: .status.cause, description: 'Why nobody leads.'}
        - {name: Shards, type: string, jsonPath: .status.held, description: 'How many of the shards have an owner, for example 15/16.'}
      schema:
        openAPIV3Schema:
          type: object
          description: |-
            LeaderLease declares a lease. The spec sets the rules, and the status is a copy of the quorum's decision.
            The name has at most 52 characters and no dots.
          x-kubernetes-validations:
            - rule: self.metadata.name.size() <= 52
              message: 'metadata.name has more than 52 characters: choose a shorter name, because other objects are named after it'
            - rule: "!self.metadata.name.contains('.')"
              messageExpression: >-
                'metadata.name "' + self.metadata.name + '" must not contain dots: use lower-case letters, digits and "-", for example "' + self.metadata.name.replace('.', '-') + '"'
          properties:
            apiVersion: {type: string, description: 'Version of the schema of this object.'}
            kind: {type: string, description: 'LeaderLease.'}
            metadata: {type: object}
            spec:
              type: object
              default: {}
              description: 'Desired rules. All fields have defaults, so `spec: {}` is a lease of 3 seconds for any pod of the namespace.'
              x-kubernetes-validations:
                - rule: >-
                    !has(self.renewDeadline) ||
                    !self.leaseDuration.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    !self.renewDeadline.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    self.leaseDuration == '' || self.renewDeadline == '' ||
                    duration(self.renewDeadline) < duration(self.leaseDuration)
                  messageExpression: >-
                    'renewDeadline ' + self.renewDeadline + ' must be shorter than leaseDuration ' + self.leaseDuration +
                    ', so that a holder stops before others may lead: lower renewDeadline (two thirds of leaseDuration works well) or raise leaseDuration'
                - rule: >-
                    !has(self.retryPeriod) || !has(self.renewDeadline) ||
                    !self.renewDeadline.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    !self.retryPeriod.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    self.renewDeadline == '' || self.retryPeriod == '' ||
                    duration(self.retryPeriod).getMilliseconds() * 6 < duration(self.renewDeadline).getMilliseconds() * 5
                  messageExpression: >-
                    'retryPeriod ' + self.retryPeriod + ' times 1.2 must be shorter than renewDeadline ' + self.renewDeadline +
                    ', so that a failed renewal can be tried again: lower retryPeriod (a sixth of leaseDuration works well) or raise renewDeadline'
                - rule: >-
                    !has(self.retryPeriod) || has(self.renewDeadline) ||
                    !self.leaseDuration.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    !self.retryPeriod.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    self.leaseDuration == '' || self.retryPeriod == '' ||
                    duration(self.retryPeriod).getMilliseconds() * 9 < duration(self.leaseDuration).getMilliseconds() * 5 ||
                    (duration(self.retryPeriod).getMilliseconds() * 6 < 2000 * 5 && duration(self.leaseDuration).getMilliseconds() > 2000)
                  messageExpression: >-
                    'retryPeriod ' + self.retryPeriod + ' times 1.2 must be shorter than renewDeadline, which is two thirds of leaseDuration ' + self.leaseDuration +
                    ', so that a failed renewal can be tried again: lower retryPeriod (a sixth of leaseDuration works well) or raise renewDeadline'
                # A rule of the field itself would not run when the field is added or removed.
                - rule: "(has(self.replaces) ? self.replaces : '') == (has(oldSelf.replaces) ? oldSelf.replaces : '')"
                  message: >-
                    replaces cannot be added, changed or removed, because the old and the new Lease could each have a leader:
                    create a LeaderLease with another name, or take this one out of its pods, delete it and create it again
                - rule: "!has(self.replaces) || self.preference.policy == 'None'"
                  message: 'preference cannot be used with replaces, because a program that elects on a Lease cannot be asked to step down: remove preference'
                - rule: >-
                    !has(self.replaces) || !self.lockDelay.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    self.lockDelay == '' || duration(self.lockDelay) == duration('0s')
                  messageExpression: >-
                    'lockDelay ' + self.lockDelay + ' cannot be used with replaces: remove lockDelay, and raise leaseDuration for a longer wait'
                - rule: >-
                    !has(self.replaces) || !self.leaseDuration.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    self.leaseDuration == '' || duration(self.leaseDuration) > duration('1500ms')
                  messageExpression: >-
                    'leaseDuration ' + self.leaseDuration + ' is too short for replaces: it must be longer than the lease duration of the program, for example 16s for 15 seconds, or 62s for 60'
                - rule: >-
                    !has(self.replaces) || !has(self.renewDeadline) ||
                    !self.leaseDuration.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    !self.renewDeadline.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    self.leaseDuration == '' || self.renewDeadline == '' ||
                    duration(self.renewDeadline).getMilliseconds() * 2 >= duration(self.leaseDuration).getMilliseconds()
                  messageExpression: >-
                    'renewDeadline ' + self.renewDeadline + ' must be at least half of leaseDuration ' + self.leaseDuration +
                    ' with replaces, or a short outage would end a leader that could continue: remove renewDeadline, because the program has its own'
                - rule: "(has(self.shards) ? self.shards : 0) == (has(oldSelf.shards) ? oldSelf.shards : 0)"
                  message: >-
                    shards cannot be added, changed or removed, because the same work could then have two owners:
                    stop the pods, and create a LeaderLease with another name
                - rule: "(has(self.keys) && self.keys) == (has(oldSelf.keys) && oldSelf.keys)"
                  message: >-
                    keys cannot be added, changed or removed, because a single lease and the lock on a key do not exclude each other:
                    stop the pods, and create a LeaderLease with another name
                - rule: "!(has(self.shards) && has(self.keys) && self.keys)"
                  message: 'keys cannot be used with shards: create one LeaderLease for each'
                - rule: "!(has(self.shards) || (has(self.keys) && self.keys)) || self.preference.policy == 'None'"
                  message: 'preference cannot be used with keys or shards, because they have no single leader: remove preference'
                - rule: "!(has(self.shards) || (has(self.keys) && self.keys)) || !has(self.leaderService)"
                  message: 'leaderService cannot be used with keys or shards, because they have no single leader: remove leaderService'
                - rule: "!(has(self.shards) || (has(self.keys) && self.keys)) || !has(self.replaces)"
                  message: 'replaces cannot be used with keys or shards, because they have no single leader: remove replaces'
                - rule: >-
                    !(has(self.keys) && self.keys) || !self.lockDelay.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') ||
                    self.lockDelay == '' || duration(self.lockDelay) == duration('0s')
                  messageExpression: >-
                    'lockDelay ' + self.lockDelay + ' cannot be used with keys: remove lockDelay, and fence by term'
              properties:
                quorum:
                  type: string
                  default: default
                  maxLength: 63
                  description: Name of the LeaderQuorum that decides this lease. Cannot be changed.
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      messageExpression: >-
                        'quorum cannot be changed from "' + oldSelf + '" to "' + self + '", because the terms of another quorum are not comparable: delete this LeaderLease and create it again'
                    - rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                      messageExpression: >-
                        'quorum "' + self + '" is not a valid name: use lower-case letters, digits and "-", beginning and ending with a letter or digit, for example default'
                leaseDuration:
                  type: string
                  default: 3s
                  maxLength: 16
                  description: Time from the last renewal until another candidate can lead, for example 750ms, 3s or 1m30s. 100ms to 1h.
                  x-kubernetes-validations:
                    - rule: self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') && self != ''
                      messageExpression: >-
                        'leaseDuration "' + self + '" is not a duration: write for example 750ms, 3s, 1m30s or 1h'
                    - rule: >-
                        !self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') || self == '' ||
                        (duration(self) >= duration('100ms') && duration(self) <= duration('1h'))
                      messageExpression: >-
                        'leaseDuration ' + self + ' must be from 100ms to 1h'
                renewDeadline:
                  type: string
                  maxLength: 16
                  description: 'Time without a successful renewal after which the holder stops leading. Default: two thirds of leaseDuration, or 2s if that is too short for retryPeriod. At least 50ms, shorter than leaseDuration, and longer than 1.2 times retryPeriod. The holder stops sooner if less than a fifth of leaseDuration would remain to end its work. A change takes effect with the next grant.'
                  x-kubernetes-validations:
                    - rule: self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') && self != ''
                      messageExpression: >-
                        'renewDeadline "' + self + '" is not a duration: write for example 500ms, 2s or 1m'
                    - rule: >-
                        !self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') || self == '' ||
                        duration(self) >= duration('50ms')
                      messageExpression: >-
                        'renewDeadline ' + self + ' is too short: at least 50ms, or no holder would be granted the lease in time'
                retryPeriod:
                  type: string
                  maxLength: 16
                  description: 'Time between two renewals. Default: a sixth of leaseDuration, and at most a quarter of renewDeadline. At least 10ms; values above a third of leaseDuration have no further effect. One message renews all leases of a pod, at the shortest retryPeriod among them. A change takes effect with the next grant.'
                  x-kubernetes-validations:
                    - rule: self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') && self != ''
                      messageExpression: >-
                        'retryPeriod "' + self + '" is not a duration: write for example 100ms, 500ms or 2s'
                    - rule: >-
                        !self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') || self == '' ||
                        duration(self) >= duration('10ms')
                      messageExpression: >-
                        'retryPeriod ' + self + ' is too short: at least 10ms'
                lockDelay:
                  type: string
                  default: 0s
                  maxLength: 16
                  description: Time to wait for the next grant after a lease expired without a release, so that late writes of the old holder have ended. 0s, or 100ms to 1h. Prefer fencing by term.
                  x-kubernetes-validations:
                    - rule: self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') && self != ''
                      messageExpression: >-
                        'lockDelay "' + self + '" is not a duration: write for example 0s, 500ms or 15s'
                    - rule: >-
                        !self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') || self == '' ||
                        duration(self) == duration('0s') || (duration(self) >= duration('100ms') && duration(self) <= duration('1h'))
                      messageExpression: >-
                        'lockDelay ' + self + ' must be 0s, or 100ms to 1h'
                holders:
                  type: integer
                  format: int32
                  default: 1
                  description: Number of simultaneous holders. Version v1alpha1 supports only 1.
                  x-kubernetes-validations:
                    - rule: self == 1
                      message: 'holders must be 1: v1alpha1 supports only one holder; create one LeaderLease for each holder'
                mode:
                  type: string
                  default: Active
                  enum: [Active, Paused, ObserveOnly]
                  description: Active elects leaders. Paused keeps the current holder and admits no new one. ObserveOnly also freezes the Service, EndpointSlice and pod labels.
                replaces:
                  type: string
                  maxLength: 317
                  description: 'The coordination.k8s.io Lease of an unmodified program, as NAMESPACE/NAME. Pods with the annotation leaderlease.dev/lease-endpoint elect at the quorum instead, and the operator seals that Lease while such pods exist. leaseDuration must be longer than the program''s own, and renewDeadline at least half of it. Excludes preference and lockDelay. Needs Kubernetes 1.30, and the chart''s leaseEndpoint.allow for another namespace. Cannot be added, changed or removed.'
                  x-kubernetes-validations:
                    - rule: >-
                        self.matches('^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?/[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$') &&
                        self.size() - self.indexOf('/') <= 254
                      messageExpression: >-
                        'replaces "' + self + '" is not NAMESPACE/NAME of a Lease: write for example kube-system/my-controller, with a name of up to 253 lower-case letters, digits, "-" and "."'
                    - rule: "!self.startsWith('kube-node-lease/')"
                      messageExpression: >-
                        'replaces "' + self + '" is the heartbeat of a host, not an election: name the Lease on which your program elects its leader'
                keys:
                  type: boolean
                  description: If true, declares a lock NAME/KEY for any key, instead of one lease. Excludes shards, preference, leaderService, replaces and lockDelay. Cannot be added, changed or removed.
                shards:
                  type: integer
                  format: int32
                  minimum: 1
                  maximum: 256
                  description: Number of shards to spread over the candidates, instead of one lease. Excludes keys, preference, leaderService and replaces. Cannot be added, changed or removed. The name keeps this number even after the LeaderLease is deleted.
                readyWhen:
                  type: string
                  enum: [LeaderElected, Declared]
                  description: When the Ready condition is true. LeaderElected (default) needs a leader. Declared does not; use it if Helm or Flux waits for a lease that may have no candidates. With keys or shards, Declared always applies.
                candidates:
                  type: object
                  default: {}
                  description: 'Pods that can lead. Default: any pod of the namespace.'
                  properties:
                    podSelector:
                      type: object
                      description: Labels of the pods that can lead. The operator sets the label leaderlease.dev/role on these pods.
                      x-kubernetes-map-type: atomic
                      properties:
                        matchLabels:
                          type: object
                          maxProperties: 16
                          description: Labels that a pod must have. All must match.
                          additionalProperties:
                            type: string
                            maxLength: 63
                            # Without a default, the API server drops `app: null`, and the selector matches more pods.
                            default: ''
                        matchExpressions:
                          type: array
                          maxItems: 16
                          description: Requirements on the labels of a pod. All must match.
                          x-kubernetes-list-type: atomic
                          items:
                            type: object
                            required: [key, operator]
                            x-kubernetes-validations:
                              - rule: >-
                                  self.operator in ['Exists', 'DoesNotExist'] ? (!has(self.values) || self.values.size() == 0) : (has(self.values) && self.values.size() > 0)
                                messageExpression: >-
                                  'operator ' + self.operator + ' of key "' + self.key + '" ' + (self.operator in ['Exists', 'DoesNotExist'] ? 'takes no values: remove them' : 'needs at least one value')
                              # No label has an invalid key or value. Requiring one admits no pod, which is safe.
                              # Excluding one admits the pods that were meant to be excluded.
                              - rule: >-
                                  self.operator in ['In', 'Exists'] || self.key.matches('^([a-z0-9]+([-.]+[a-z0-9]+)*/)?[A-Za-z0-9]+([-_.]+[A-Za-z0-9]+)*$')
                                messageExpression: >-
                                  '"' + self.key + '" is not a valid label key, so it excludes no pod: write for example app, or example.com/app'
                              - rule: >-
                                  self.operator != 'NotIn' || !has(self.values) || self.values.all(value, value.matches('^([A-Za-z0-9]+([-_.]+[A-Za-z0-9]+)*)?$'))
                                messageExpression: >-
                                  'NotIn of key "' + self.key + '" has an invalid label value, which excludes no pod: write one value in each item, with letters, digits, "-", "_" and ".", beginning and ending with a letter or digit'
                            properties:
                              key:
                                type: string
                                minLength: 1
                                maxLength: 317
                                description: Label key.
                              operator: {type: string, enum: [In, NotIn, Exists, DoesNotExist], description: 'How the values are compared.'}
                              values:
                                type: array
                                maxItems: 64
                                description: Label values. Must be empty with Exists and DoesNotExist.
                                x-kubernetes-list-type: atomic
                                items:
                                  type: string
                                  maxLength: 63
                    serviceAccountNames:
                      type: array
                      minItems: 1
                      maxItems: 32
                      description: 'Service accounts of this namespace whose pods can lead. Omit the field to admit all.'
                      x-kubernetes-list-type: set
                      items:
                        type: string
                        maxLength: 253
                        x-kubernetes-validations:
                          - rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                            messageExpression: >-
                              'service account "' + self + '" is not a valid name: write only the name of a service account of this namespace, for example billing'
                preference:
                  type: object
                  default: {}
                  description: Which candidate leads first. A holder is asked, but never forced, to step down for a preferred one.
                  x-kubernetes-validations:
                    - rule: self.policy != 'None' || !has(self.noFailback)
                      message: 'noFailback has no effect with policy None: choose policy Priority, Ordinal or NewestReplicaSet, or remove noFailback'
                  properties:
                    policy:
                      type: string
                      default: None
                      enum: [None, Priority, Ordinal, NewestReplicaSet]
                      description: None prefers the longest waiting candidate, Priority the highest pod annotation leaderlease.dev/priority, Ordinal the lowest StatefulSet ordinal, and NewestReplicaSet the pods of the newest ReplicaSet.
                    noFailback:
                      type: string
                      maxLength: 16
                      description: 'Time that a holder leads before a preferred candidate can replace it, for example 10m. Up to 87600h. Needs a policy. Default: none.'
                      x-kubernetes-validations:
                        - rule: self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') && self != ''
                          messageExpression: >-
                            'noFailback "' + self + '" is not a duration: write for example 30s, 10m or 24h'
                        - rule: >-
                            !self.matches('^([0-9]+h)?([0-9]+m)?([0-9]+([.][0-9]+)?s)?([0-9]+ms)?$') || self == '' ||
                            duration(self) <= duration('87600h')
                          messageExpression: >-
                            'noFailback ' + self + ' is too long: at most 87600h, which is ten years'
                leaderService:
                  type: object
                  required: [name, ports]
                  description: Service that sends traffic only to the leader. The operator creates it without a selector and manages its EndpointSlice.
                  properties:
                    name:
                      type: string
                      maxLength: 63
                      description: Name of the Service in this namespace. It must not exist yet.
                      x-kubernetes-validations:
                        - rule: self.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
                          messageExpression: >-
                            'leaderService.name "' + self + '" is not a valid Service name: use lower-case letters, digits and "-", beginning with a letter and ending with a letter or digit, for example billing-leader'
                    type:
                      type: string
                      enum: [ClusterIP, NodePort, LoadBalancer]
                      description: 'Type of the Service. Removing it sets ClusterIP. Default: ClusterIP, or the type that somebody else has given the Service.'
                    annotations:
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string}
                      description: Up to 64 annotations of the Service. Those that others have added stay.
                      x-kubernetes-validations:
                        - rule: >-
                            self.all(key, key.indexOf('/') <= 253 &&
                            key.matches('^(?i)([a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?[a-z0-9]([-a-z0-9_.]{0,61}[a-z0-9])?$'))
                          message: 'an annotation has an invalid key: use up to 63 letters, digits, "-", "_" and ".", optionally after a domain of up to 253 characters and "/", for example example.com/scheme'
                        - rule: self.all(key, !key.startsWith('leaderlease.dev/'))
                          message: 'annotations that begin with leaderlease.dev/ belong to the operator: remove them'
                    ports:
                      type: array
                      minItems: 1
                      maxItems: 16
                      description: Ports of the Service, unique by number and protocol.
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys: [name]
                      x-kubernetes-validations:
                        - rule: >-
                            self.all(a, self.exists_one(b, a.port == b.port &&
                            (has(a.protocol) ? a.protocol : 'TCP') == (has(b.protocol) ? b.protocol : 'TCP')))
                          message: 'two ports have the same number and protocol: give each its own port'
                      items:
                        type: object
                        required: [name, port]
                        properties:
                          name:
                            type: string
                            maxLength: 15
                            description: Name of the port, up to 15 characters.
                            x-kubernetes-validations:
                              - rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                                messageExpression: >-
                                  'port name "' + self + '" is not a valid port name: use up to 15 lower-case letters, digits and "-", for example http'
                          port: {type: integer, format: int32, minimum: 1, maximum: 65535, description: 'Port of the Service.'}
                          targetPort:
                            x-kubernetes-int-or-string: true
                            minimum: 1
                            maximum: 65535
                            maxLength: 15
                            pattern: '^([0-9]+-?)*[a-z](-?[a-z0-9])*$'
                            description: 'Port of the leader''s pod: a number, or the name of a container port with the same protocol. Default: the same as port.'
                            x-kubernetes-validations:
                              # Kubernetes 1.29 ignores maxLength for this type, so the whole pattern, or even ==, exceeds its cost limit.
                              - rule: type(self) in [int] || self.matches('\\D')
                                message: 'targetPort must be a number without quotes, or the name of a container port, for example http'
                          protocol: {type: string, enum: [TCP, UDP, SCTP], description: 'Protocol of the port. Default: TCP.'}
            status:
              type: object
              description: State of the lease, as last seen by the operator. Renewals do not update it.
              properties:
                observedGeneration: {type: integer, format: int64, description: 'Generation of the spec that the quorum has stored.'}
                holder:
                  type: object
                  description: Current leader. Absent while there is none, or while the quorum has no majority.
                  required: [identity]
                  properties:
                    identity: {type: string, description: 'Identity of the holder. For injected sidecars, the name of the pod.'}
                    podName: {type: string, description: 'Name of the leader''s pod.'}
                    podUID: {type: string, description: 'UID of the leader''s pod.'}
                    nodeName: {type: string, description: 'Kubernetes node of the leader''s pod.'}
                cause: {type: string, description: 'Why nobody leads, or why the leader is unknown, such as LabelTypo or NoMajority. The conditions have the details. Absent while there is a leader, unless its application has exited or cannot start, or a singleton is not ready.'}
                term: {type: integer, format: int64, minimum: 0, maximum: 9007199254740991, description: 'Term of the latest grant, which is the fencing token. It never falls, so it is above the term of the holder while terms repeat.'}
                repeatedTerm: {type: integer, format: int64, minimum: 0, maximum: 9007199254740991, description: 'Highest term from before the quorum began to repeat terms, as after a restore of its disks. Absent unless the condition TermsRepeat is true.'}
                acquireTime: {type: string, format: date-time, description: 'Time of the grant. Absent while there is no holder.'}
                transitions: {type: integer, format: int64, minimum: 0, description: 'Number of grants since this object was created.'}
                held: {type: string, description: 'How many of the shards have an owner, for example 15/16. Read every 10 seconds, like the condition FullyOwned. Absent while unknown.'}
                owners:
                  type: array
                  maxItems: 256
                  description: Candidates that own shards, sorted by identity.
                  x-kubernetes-list-type: atomic
                  items:
                    type: object
                    required: [identity, shards]
                    properties:
                      identity: {type: string, description: 'Identity of the owner. For injected sidecars, the name of the pod.'}
                      shards: {type: integer, format: int32, description: 'Number of shards that it owns.'}
                history:
                  type: array
                  maxItems: 10
                  description: Latest terms, newest first. A term that began and ended while the operator was down or reconnecting is left out, but counts in transitions.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [term]
                  items:
                    type: object
                    required: [term]
                    properties:
                      term: {type: integer, format: int64, description: 'The term.'}
                      holder: {type: string, description: 'Identity of the holder.'}
                      grant: {type: string, description: 'Opaque ID of the grant. It differs if a recreated quorum grants the same term again.'}
                      acquireTime: {type: string, format: date-time, description: 'Time of the grant.'}
                      endTime: {type: string, format: date-time, description: 'End of the term. Absent for the current term, and if the time is unknown, as after an outage.'}
                      reason: {type: string, description: 'Reason for the end: Released, Expired, Revoked, Transferred, or Unknown if the operator did not see it.'}
                revisions:
                  type: array
                  maxItems: 32
                  description: Trials of a singleton's pod templates. Those that have pods come first.
                  x-kubernetes-list-type: atomic
                  items:
                    type: object
                    required: [name, verdict]
                    properties:
                      name: {type: string, description: 'Name of the ReplicaSet, or hash of the template.'}
                      workload: {type: string, description: 'For example deployment/cache.'}
                      verdict: {type: string, description: 'Untried, OnTrial, Proven or Failed.'}
                      reason: {type: string, description: 'Why it has failed: Exited or TimedOut.'}
                      pod: {type: string, description: 'Pod of the latest trial.'}
                      term: {type: integer, format: int64, description: 'Term of that trial.'}
                      since: {type: string, format: date-time, description: 'Start or end of that trial.'}
                quorum:
                  type: object
                  description: State of the quorum that grants this lease. While it has a majority, this lags behind the LeaderQuorum by up to 6 minutes.
                  properties:
                    healthy: {type: integer, format: int32, description: 'Number of healthy nodes.'}
                    total: {type: integer, format: int32, description: 'Number of nodes.'}
                    nodeFailuresTolerated: {type: integer, format: int32, description: 'Further node failures that the quorum tolerates.'}
                    # The operator of 0.14.0 writes this field during an upgrade. Without it, the API server refuses the whole status.
                    canLose: {type: integer, format: int32, description: 'No longer written. Read nodeFailuresTolerated.'}
                    summary: {type: string, description: 'Healthy nodes and all nodes, for example 3/3.'}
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
