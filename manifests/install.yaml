# Rendered from charts/leaderlease with manifests/values.yaml by `make manifests`: do not edit.
---
# Source: leaderlease/templates/networkpolicies.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: leaderlease-node
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: node
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: node
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/name: leaderlease
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {"matchLabels":{"app.kubernetes.io/component":"node","app.kubernetes.io/instance":"leaderlease","app.kubernetes.io/name":"leaderlease"}}}]
      ports: [{port: 7401}]
    # Omit `from` if no peers are set: an empty namespace selector does not match pods on the host network.
    - ports: [{port: 7400}]
    - ports: [{port: 7402}]
---
# Source: leaderlease/templates/networkpolicies.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: leaderlease-operator
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: operator
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/name: leaderlease
  policyTypes: [Ingress]
  ingress:
    # Allow any source: the API server has no label, and its address is often outside the cluster.
    - ports: [{port: 9443}]
    - ports: [{port: 7403}]
---
# Source: leaderlease/templates/node-rollout.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: leaderlease-rollout
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: rollout
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: leaderlease
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/component: rollout
  policyTypes: [Ingress]
---
# Source: leaderlease/templates/node-poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: leaderlease-node
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: node
spec:
  # 51% of the StatefulSet's replicas, rounded up, is the majority at every size.
  minAvailable: 51%
  # Protect unready nodes too, because they still hold Paxos promises.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: leaderlease
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/component: node
---
# Source: leaderlease/templates/operator-poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: leaderlease-operator
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
spec:
  minAvailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: leaderlease
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/component: operator
---
# Source: leaderlease/templates/access.yaml
# The nodes accept short tokens of this account. It has no permissions in Kubernetes, and no pod runs as it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: leaderlease-viewer
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: access
automountServiceAccountToken: false
---
# Source: leaderlease/templates/access.yaml
# The nodes accept short tokens of this account. It has no permissions in Kubernetes, and no pod runs as it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: leaderlease-administrator
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: access
automountServiceAccountToken: false
---
# Source: leaderlease/templates/node-rollout.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: leaderlease-rollout
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: rollout
automountServiceAccountToken: false
---
# Source: leaderlease/templates/node-serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: leaderlease-node
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: node
automountServiceAccountToken: false
---
# Source: leaderlease/templates/operator-serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: leaderlease-operator
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
automountServiceAccountToken: false
---
# Source: leaderlease/templates/tls-job.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: leaderlease-certificates
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: certificates
automountServiceAccountToken: false
---
# Source: leaderlease/templates/node-configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: leaderlease-node
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: node
# These variables are outside the pod template, so that a resize does not restart the nodes.
data:
  LEADERLEASE_PEERS: "leaderlease-node-0=leaderlease-node-0.leaderlease-node.leaderlease-system.svc:7401,leaderlease-node-1=leaderlease-node-1.leaderlease-node.leaderlease-system.svc:7401,leaderlease-node-2=leaderlease-node-2.leaderlease-node.leaderlease-system.svc:7401"
  # Used by commands that run through `kubectl exec`.
  LEADERLEASE_ENDPOINTS: "leaderlease-node-0.leaderlease-node.leaderlease-system.svc:7400,leaderlease-node-1.leaderlease-node.leaderlease-system.svc:7400,leaderlease-node-2.leaderlease-node.leaderlease-system.svc:7400"
---
# Source: leaderlease/templates/operator-configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: leaderlease-operator
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
data:
  # The operator applies this object, because a release cannot contain both a CRD and an object of that kind.
  quorum.yaml: |
    apiVersion: leaderlease.dev/v1alpha1
    kind: LeaderQuorum
    metadata:
      name: "default"
      labels:
        helm.sh/chart: leaderlease-0.15.0
        app.kubernetes.io/name: leaderlease
        app.kubernetes.io/instance: leaderlease
        app.kubernetes.io/version: "0.15.0"
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/part-of: leaderlease
        leaderlease.dev/operator: leaderlease-system
      annotations:
        # The operator applies spec.replicas only when this changes, so that `kubectl scale` is not undone.
        leaderlease.dev/installed-replicas: "3"
        # The operator warns about a certificate only when its renewal is overdue.
        leaderlease.dev/tls-mode: job
        leaderlease.dev/renew-before: "2592000"
      # The owner reference deletes this object when the release is uninstalled.
      ownerReferences:
        - apiVersion: rbac.authorization.k8s.io/v1
          kind: ClusterRole
          name: leaderlease-leaderlease-system-operator
          blockOwnerDeletion: false
    spec:
      replicas: 3
      clusterUID: "0e8c6979-bf23-8acd-a69c-a3c1473951fc"
      endpoints:
        - leaderlease-node-0.leaderlease-node.leaderlease-system.svc:7400
        - leaderlease-node-1.leaderlease-node.leaderlease-system.svc:7400
        - leaderlease-node-2.leaderlease-node.leaderlease-system.svc:7400
        - leaderlease.leaderlease-system.svc:7400
---
# Source: leaderlease/templates/node-rebalance-rbac.yaml
# While nodes share a host, the operator reads whether another host is free, and whether a volume can follow its pod.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: leaderlease-leaderlease-system-rebalance
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      - data-leaderlease-node-0
      - data-leaderlease-node-1
      - data-leaderlease-node-2
      - data-leaderlease-node-3
      - data-leaderlease-node-4
      - data-leaderlease-node-5
      - data-leaderlease-node-6
      - data-leaderlease-node-7
      - data-leaderlease-node-8
    verbs: [get]
---
# Source: leaderlease/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: leaderlease-leaderlease-system-operator
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
rules:
  - apiGroups: [leaderlease.dev]
    resources: [leaderquorums]
    verbs: [list, watch, create, patch]
  - apiGroups: [leaderlease.dev]
    resources: [leaderquorums/status]
    verbs: [patch]
  # This object owns the LeaderQuorum, so the operator reads its UID.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: [leaderlease-leaderlease-system-operator]
    verbs: [get]
  # Its UID identifies the cluster, so that the operators of two clusters can tell their declarations apart.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
  # A new installation with blank disks begins only if the hosts of the earlier nodes are Ready.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  # Events about LeaderQuorums, which have no namespace, are written to `default`.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  # The public keys that nodes verify tokens with.
  - nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
    verbs: [get]
  - apiGroups: [leaderlease.dev]
    resources: [leaderleases]
    # With patch, the operator sets the finalizer of a LeaderLease that replaces a Lease.
    verbs: [get, list, watch, patch]
  - apiGroups: [leaderlease.dev]
    resources: [leaderleases/status]
    verbs: [patch]
  # Sets the role label of pods, which is only informational.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, patch]
  # Evicts pods that were created without their sidecar.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  # The webhook adjusts the resources of a sidecar to these policies.
  - apiGroups: [""]
    resources: [limitranges, resourcequotas]
    verbs: [list]
  # Children of LeaderLeases: the hint Lease, the leader Service and its EndpointSlice. Also the Leases that they replace.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch, create, patch, delete]
  # OpenShift requires this permission for an EndpointSlice that contains pod addresses.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
---
# Source: leaderlease/templates/tls-job.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: leaderlease-leaderlease-system-certificates
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: certificates
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [leaderlease-leaderlease-system]
    verbs: [get, patch]
---
# Source: leaderlease/templates/user-clusterroles.yaml
# Users who may view or edit a namespace get the same access to its LeaderLeases.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: leaderlease-leaderlease-system-view
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [leaderlease.dev]
    resources: [leaderleases, leaderquorums]
    verbs: [get, list, watch]
---
# Source: leaderlease/templates/user-clusterroles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: leaderlease-leaderlease-system-edit
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [leaderlease.dev]
    resources: [leaderleases]
    verbs: [create, update, patch, delete, deletecollection]
---
# Source: leaderlease/templates/node-rebalance-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: leaderlease-leaderlease-system-rebalance
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: leaderlease-leaderlease-system-rebalance}
subjects:
  - {kind: ServiceAccount, name: leaderlease-operator, namespace: leaderlease-system}
---
# Source: leaderlease/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: leaderlease-leaderlease-system-operator
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: leaderlease-leaderlease-system-operator}
subjects:
  - {kind: ServiceAccount, name: leaderlease-operator, namespace: leaderlease-system}
---
# Source: leaderlease/templates/tls-job.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: leaderlease-leaderlease-system-certificates
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: certificates
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: leaderlease-leaderlease-system-certificates}
subjects:
  - {kind: ServiceAccount, name: leaderlease-certificates, namespace: leaderlease-system}
---
# Source: leaderlease/templates/access.yaml
# Bind this to the people who use `kubectl leaderlease`. The chart binds it to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leaderlease-viewer
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: access
rules:
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [leaderlease-viewer]
    verbs: [create]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list]
  # A port-forward over WebSockets is a get.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      - leaderlease-node-0
      - leaderlease-node-1
      - leaderlease-node-2
      - leaderlease-node-3
      - leaderlease-node-4
      - leaderlease-node-5
      - leaderlease-node-6
      - leaderlease-node-7
      - leaderlease-node-8
    verbs: [get, create]
---
# Source: leaderlease/templates/access.yaml
# Bind this to the people who use `kubectl leaderlease`. The chart binds it to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leaderlease-administrator
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: access
rules:
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [leaderlease-viewer, leaderlease-administrator]
    verbs: [create]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list]
  # A port-forward over WebSockets is a get.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      - leaderlease-node-0
      - leaderlease-node-1
      - leaderlease-node-2
      - leaderlease-node-3
      - leaderlease-node-4
      - leaderlease-node-5
      - leaderlease-node-6
      - leaderlease-node-7
      - leaderlease-node-8
    verbs: [get, create]
---
# Source: leaderlease/templates/node-rollout.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leaderlease-rollout
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: rollout
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [leaderlease-node]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      - leaderlease-node-0
      - leaderlease-node-1
      - leaderlease-node-2
      - leaderlease-node-3
      - leaderlease-node-4
      - leaderlease-node-5
      - leaderlease-node-6
      - leaderlease-node-7
      - leaderlease-node-8
    verbs: [get]
---
# Source: leaderlease/templates/operator-rbac.yaml
# Lets the operator resize, restart and configure the nodes of this installation.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leaderlease-operator-nodes
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [leaderlease-node]
    # With patch, the operator gives up its ownership of spec.replicas, which would make Helm 4 refuse a rollback.
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [leaderlease-node]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [leaderlease-node-clusters, leaderlease-node-peers]
    verbs: [get, create, patch]
---
# Source: leaderlease/templates/tls-job.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leaderlease-certificates
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: certificates
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - leaderlease-node-ca
      - leaderlease-webhook-ca
      - leaderlease-node-tls
      - leaderlease-operator-tls
      - leaderlease-webhook-tls
    verbs: [get, patch]
  # RBAC cannot restrict `create` by resource name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
---
# Source: leaderlease/templates/node-rollout.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: leaderlease-rollout
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: rollout
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: leaderlease-rollout}
subjects:
  - {kind: ServiceAccount, name: leaderlease-rollout, namespace: leaderlease-system}
---
# Source: leaderlease/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: leaderlease-operator-nodes
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: leaderlease-operator-nodes}
subjects:
  - {kind: ServiceAccount, name: leaderlease-operator, namespace: leaderlease-system}
---
# Source: leaderlease/templates/tls-job.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: leaderlease-certificates
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: certificates
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: leaderlease-certificates}
subjects:
  - {kind: ServiceAccount, name: leaderlease-certificates, namespace: leaderlease-system}
---
# Source: leaderlease/templates/node-client-service.yaml
apiVersion: v1
kind: Service
metadata:
  name: leaderlease
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: client
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/component: node
  ports:
    - {name: client, port: 7400, targetPort: client}
---
# Source: leaderlease/templates/node-headless-service.yaml
apiVersion: v1
kind: Service
metadata:
  name: leaderlease-node
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  # Publish unready addresses: a node must reach a majority to become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/component: node
  ports:
    - {name: client, port: 7400, targetPort: client}
    - {name: peer, port: 7401, targetPort: peer}
    - {name: http, port: 7402, targetPort: http}
---
# Source: leaderlease/templates/webhook.yaml
apiVersion: v1
kind: Service
metadata:
  name: leaderlease-webhook
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: webhook
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/component: operator
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
---
# Source: leaderlease/templates/node-rollout.yaml
# Helm, kubectl and GitOps tools do not wait for a StatefulSet with the strategy OnDelete. They wait for this Deployment,
# whose pod is ready once the operator has restarted the nodes. A hook would also block an upgrade without --wait.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: leaderlease-rollout
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: rollout
spec:
  replicas: 1
  # Delete the pod of the previous revision first, so that a rollback also waits.
  strategy: {type: Recreate}
  revisionHistoryLimit: 0
  progressDeadlineSeconds: 1800
  selector:
    matchLabels:
      app.kubernetes.io/name: leaderlease
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/component: rollout
  template:
    metadata:
      labels:
        helm.sh/chart: leaderlease-0.15.0
        app.kubernetes.io/name: leaderlease
        app.kubernetes.io/instance: leaderlease
        app.kubernetes.io/version: "0.15.0"
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/part-of: leaderlease
        app.kubernetes.io/component: rollout
    spec:
      serviceAccountName: leaderlease-rollout
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The pod has nothing to finish, and must not delay a drain or the next update, even if its host is down.
      terminationGracePeriodSeconds: 0
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: wait
          image: leaderlease/operator:0.15.0
          imagePullPolicy: IfNotPresent
          command: [python3, -u, -c]
          args:
            - |
              """Waits until the nodes run the template of this release. It needs only Python, so it works with every image tag."""
              
              import http.client
              import json
              import os
              import ssl
              import time
              from collections.abc import Callable
              from pathlib import Path
              from typing import Any
              
              ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
              PERIOD_S = 2.0
              TIMEOUT_S = 15.0
              
              
              def get(api: str, path: str) -> Any:
                  """Return an object of this namespace; None if it does not exist."""
                  context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
                  context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters have no key identifiers
                  host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
                  namespace, token = ((ACCOUNT / name).read_text().strip() for name in ("namespace", "token"))
                  connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)
                  try:
                      connection.request("GET", f"{api}/namespaces/{namespace}/{path}", headers={"Authorization": f"Bearer {token}"})
                      answer = connection.getresponse()
                      if answer.status not in (200, 404):
                          raise OSError(f"{path}: {answer.status} {answer.reason}")
                      return json.load(answer) if answer.status == 200 else None
                  finally:
                      connection.close()
              
              
              def missing(nodes: Any, rollout: str, get_pod: Callable[[str], Any]) -> str:
                  """Return what the update of a StatefulSet waits for; empty if it is complete."""
                  annotations = nodes["metadata"].get("annotations", {}) if nodes else {}
                  if annotations.get("leaderlease.dev/rollout") != rollout:
                      return "the StatefulSet does not have the template of this release"
                  status, replicas = nodes.get("status", {}), nodes["spec"]["replicas"]
                  if status.get("observedGeneration", 0) < nodes["metadata"]["generation"]:
                      return "Kubernetes has not seen the new template"
                  first = int(annotations["leaderlease.dev/update-from"])
                  for ordinal in reversed(range(first, replicas)):
                      name = f"{nodes['metadata']['name']}-{ordinal}"
                      pod = get_pod(name)
                      if pod is None or "deletionTimestamp" in pod["metadata"]:
                          return f"{name} is being replaced"
                      if pod["metadata"]["labels"].get("controller-revision-hash") != status["updateRevision"]:
                          return f"{name} has not restarted"
                      if not any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", ())):
                          return f"{name} is not ready"
                  available = status.get("availableReplicas", 0)
                  return f"{available} of {replicas} nodes are available" if available < replicas else ""
              
              
              def main() -> None:
                  """Return when the update is complete. The caller has the timeout, for example Helm."""
                  logged = ""
                  while True:
                      try:
                          nodes = get("/apis/apps/v1", f"statefulsets/{os.environ['NODES']}")
                          why = missing(nodes, os.environ["ROLLOUT"], lambda name: get("/api/v1", f"pods/{name}"))
                      except (OSError, http.client.HTTPException) as error:
                          why = f"the request to the API server failed: {error}"
                      if not why:
                          print("the nodes are updated")
                          return
                      if why != logged:
                          print(f"waiting: {why} (see `kubectl describe leaderquorum`)")
                          logged = why
                      time.sleep(PERIOD_S)
              
              
              if __name__ == "__main__":
                  main()
              
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: NODES, value: "leaderlease-node"}
            - {name: ROLLOUT, value: "e47f9559a697e1da"}
          resources:
            limits:
              memory: 64Mi
            requests:
              cpu: 10m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      containers:
        - name: done
          image: leaderlease/operator:0.15.0
          imagePullPolicy: IfNotPresent
          command: [sleep, infinity]
          resources:
            limits:
              memory: 64Mi
            requests:
              cpu: 10m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
      volumes:
        -
          name: api-token
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
---
# Source: leaderlease/templates/operator-deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: leaderlease-operator
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: operator
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    # On the host network, two pods on one host would need the same ports.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      app.kubernetes.io/name: leaderlease
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        helm.sh/chart: leaderlease-0.15.0
        app.kubernetes.io/name: leaderlease
        app.kubernetes.io/instance: leaderlease
        app.kubernetes.io/version: "0.15.0"
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/part-of: leaderlease
        app.kubernetes.io/component: operator
      annotations:
        kubectl.kubernetes.io/default-container: operator
        leaderlease.dev/config: "5f898f5aa507a2ed"
    spec:
      serviceAccountName: leaderlease-operator
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: operator
                  app.kubernetes.io/instance: leaderlease
                  app.kubernetes.io/name: leaderlease
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: leaderlease
              app.kubernetes.io/instance: leaderlease
              app.kubernetes.io/component: operator
          matchLabelKeys: [pod-template-hash]
          nodeTaintsPolicy: Honor
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: leaderlease
              app.kubernetes.io/instance: leaderlease
              app.kubernetes.io/component: operator
          matchLabelKeys: [pod-template-hash]
          nodeTaintsPolicy: Honor
      containers:
        - name: operator
          image: leaderlease/operator:0.15.0
          imagePullPolicy: IfNotPresent
          args: [operator]
          # Show the reason for an exit in `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: LEADERLEASE_IDENTITY, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # kopf identifies this replica by this name.
            - {name: POD_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: LEADERLEASE_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: LEADERLEASE_QUORUM, value: "default=leaderlease-node-0.leaderlease-node.leaderlease-system.svc:7400,leaderlease-node-1.leaderlease-node.leaderlease-system.svc:7400,leaderlease-node-2.leaderlease-node.leaderlease-system.svc:7400,leaderlease.leaderlease-system.svc:7400"}
            - {name: LEADERLEASE_LEASE_QUORUM, value: "default"}
            - {name: LEADERLEASE_OWN_QUORUM, value: /etc/leaderlease/config/quorum.yaml}
            - {name: LEADERLEASE_NODES, value: "leaderlease-node"}
            - {name: LEADERLEASE_POD_SELECTOR, value: "leaderlease.dev/inject"}
            - {name: LEADERLEASE_LISTEN_HTTP, value: "*:7403"}
            - {name: LEADERLEASE_RESYNC, value: "300"}
            - {name: LEADERLEASE_COMPACT_THRESHOLD, value: "100000"}
            - {name: LEADERLEASE_AUDIENCE, value: "leaderlease"}
            - {name: LEADERLEASE_TLS_CERT, value: /etc/leaderlease/tls/tls.crt}
            - {name: LEADERLEASE_TLS_KEY, value: /etc/leaderlease/tls/tls.key}
            - {name: LEADERLEASE_TLS_CA, value: /etc/leaderlease/tls/ca.crt}
            - {name: LEADERLEASE_WEBHOOK_LISTEN, value: "*:9443"}
            - {name: LEADERLEASE_WEBHOOK_CERT, value: /etc/leaderlease/webhook/tls.crt}
            - {name: LEADERLEASE_WEBHOOK_KEY, value: /etc/leaderlease/webhook/tls.key}
            - {name: LEADERLEASE_INJECT_IMAGE, value: "leaderlease/agent:0.15.0"}
            - {name: LEADERLEASE_INJECT_PULL_POLICY, value: IfNotPresent}
            - {name: LEADERLEASE_INJECT_DEFAULTS, value: "{}"}
            - {name: LEADERLEASE_EVICT_MISSED, value: "true"}
            - {name: LEADERLEASE_LOG_LEVEL, value: info}
          ports:
            - {name: http, containerPort: 7403}
            - {name: webhook, containerPort: 9443}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            failureThreshold: 3
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: config, mountPath: /etc/leaderlease/config, readOnly: true}
            - {name: tls, mountPath: /etc/leaderlease/tls, readOnly: true}
            - {name: webhook-tls, mountPath: /etc/leaderlease/webhook, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        -
          name: api-token
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        - name: config
          configMap: {name: leaderlease-operator}
        - name: tls
          secret: {secretName: "leaderlease-operator-tls", defaultMode: 0440}
        - name: webhook-tls
          secret: {secretName: "leaderlease-webhook-tls", defaultMode: 0440}
        - name: tmp
          # In memory, because the cluster autoscaler does not remove a host whose pods have files on its disk.
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
---
# Source: leaderlease/templates/node-statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: leaderlease-node
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: node
  annotations:
    # The operator moves a node away from a shared host, if another host is free and the volume can follow.
    leaderlease.dev/rebalance: "true"
    # The operator restarts the nodes from this ordinal on, one at a time, and only if a majority stays ready.
    # Kubernetes would delete the next pod without checking the others.
    leaderlease.dev/update-from: "0"
    # Identifies this template for the rollout pod, which may start before the StatefulSet is applied.
    leaderlease.dev/rollout: "e47f9559a697e1da"
spec:
  replicas: 3
  serviceName: leaderlease-node
  # Start all pods at once: after a full outage, a single node cannot become ready.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/name: leaderlease
      app.kubernetes.io/instance: leaderlease
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        helm.sh/chart: leaderlease-0.15.0
        app.kubernetes.io/name: leaderlease
        app.kubernetes.io/instance: leaderlease
        app.kubernetes.io/version: "0.15.0"
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/part-of: leaderlease
        app.kubernetes.io/component: node
      annotations:
        kubectl.kubernetes.io/default-container: node
        backup.velero.io/backup-volumes-excludes: "data"
    spec:
      serviceAccountName: leaderlease-node
      # Nodes never contact the API server, so they need no token.
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/instance: leaderlease
                  app.kubernetes.io/name: leaderlease
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: leaderlease
              app.kubernetes.io/instance: leaderlease
              app.kubernetes.io/component: node
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: leaderlease
              app.kubernetes.io/instance: leaderlease
              app.kubernetes.io/component: node
      containers:
        - name: node
          image: leaderlease/agent:0.15.0
          imagePullPolicy: IfNotPresent
          args: [node]
          # Show the reason for an exit in `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
          envFrom:
            - configMapRef: {name: leaderlease-node}
            # The same variables for the current number of nodes, written by the operator. The later source wins.
            - configMapRef: {name: leaderlease-node-peers, optional: true}
          env:
            - {name: LEADERLEASE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: LEADERLEASE_DATA, value: /var/lib/leaderlease/data}
            - {name: LEADERLEASE_CLUSTER, value: "0e8c6979-bf23-8acd-a69c-a3c1473951fc"}
            - {name: LEADERLEASE_BOOTSTRAP, value: "true"}
            # Blank nodes start a cluster only when the operator has recorded it: that record outlives the installation.
            - {name: LEADERLEASE_AWAIT_PERMIT, value: "true"}
            - {name: LEADERLEASE_KNOWN_CLUSTERS, value: /etc/leaderlease/known/clusters}
            - {name: LEADERLEASE_BOOTSTRAP_TIMEOUT, value: "60"}
            - {name: LEADERLEASE_DISK_TIMEOUT, value: "25"}
            - {name: LEADERLEASE_JOIN, value: "true"}
            - {name: LEADERLEASE_REPLACE_DAMAGED, value: "true"}
            - {name: LEADERLEASE_AUTO_REPLACE, value: "true"}
            - {name: LEADERLEASE_REPLACE_AFTER, value: "60"}
            - {name: LEADERLEASE_LISTEN_CLIENT, value: "*:7400"}
            - {name: LEADERLEASE_LISTEN_PEER, value: "*:7401"}
            - {name: LEADERLEASE_LISTEN_HTTP, value: "*:7402"}
            - {name: LEADERLEASE_AUTH, value: tokens}
            - {name: LEADERLEASE_VIEWER_ACCOUNT, value: "leaderlease-system/leaderlease-viewer"}
            - {name: LEADERLEASE_ADMINISTRATOR_ACCOUNT, value: "leaderlease-system/leaderlease-administrator"}
            - {name: LEADERLEASE_TLS_CERT, value: /etc/leaderlease/tls/tls.crt}
            - {name: LEADERLEASE_TLS_KEY, value: /etc/leaderlease/tls/tls.key}
            - {name: LEADERLEASE_TLS_CA, value: /etc/leaderlease/tls/ca.crt}
            - {name: LEADERLEASE_LOG_LEVEL, value: info}
            # Written by the operator when a new era begins, because the majority of the disks is lost.
            - name: LEADERLEASE_ERA
              valueFrom: {configMapKeyRef: {name: leaderlease-node-clusters, key: era, optional: true}}
            - name: LEADERLEASE_LONGEST_GRANT
              valueFrom: {configMapKeyRef: {name: leaderlease-node-clusters, key: longest-grant, optional: true}}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: http, containerPort: 7402}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            failureThreshold: 3
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            preStop:
              exec: {command: [sleep, "1"]}
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - {name: data, mountPath: /var/lib/leaderlease}
            - {name: tls, mountPath: /etc/leaderlease/tls, readOnly: true}
            - {name: known, mountPath: /etc/leaderlease/known, readOnly: true}
      volumes:
        # The operator writes this once the quorum has run, so that blank disks cannot initialize it again.
        - name: known
          configMap: {name: leaderlease-node-clusters, optional: true}
        - name: tls
          secret: {secretName: "leaderlease-node-tls", defaultMode: 0440}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    # The API server adds apiVersion and kind. Without them here, Argo CD reports a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/name: leaderlease
          app.kubernetes.io/instance: leaderlease
          app.kubernetes.io/component: node
      spec:
        accessModes:
          - ReadWriteOnce
        resources: {requests: {storage: "1Gi"}}
---
# Source: leaderlease/templates/tls-job.yaml
apiVersion: batch/v1
kind: Job
metadata:
  # A Job is immutable, so its name changes with its content. Each revision runs it, because Helm may remove the caBundle.
  name: leaderlease-certificates-db5d3b65
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: certificates
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        helm.sh/chart: leaderlease-0.15.0
        app.kubernetes.io/name: leaderlease
        app.kubernetes.io/instance: leaderlease
        app.kubernetes.io/version: "0.15.0"
        app.kubernetes.io/managed-by: kustomize
        app.kubernetes.io/part-of: leaderlease
        app.kubernetes.io/component: certificates
    spec:
      restartPolicy: OnFailure
      serviceAccountName: leaderlease-certificates
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: certificates
          image: leaderlease/operator:0.15.0
          imagePullPolicy: IfNotPresent
          args: [certificates]
          # Show the reason for an exit in `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: LEADERLEASE_NAMESPACE, value: "leaderlease-system"}
            - {name: LEADERLEASE_PREFIX, value: leaderlease}
            - {name: LEADERLEASE_NODE_NAMES, value: "localhost,*.leaderlease-node.leaderlease-system,leaderlease.leaderlease-system,*.leaderlease-node.leaderlease-system.svc,leaderlease.leaderlease-system.svc,*.leaderlease-node.leaderlease-system.svc.cluster.local,leaderlease.leaderlease-system.svc.cluster.local,127.0.0.1"}
            - {name: LEADERLEASE_OPERATOR_NAMES, value: leaderlease-operator}
            - {name: LEADERLEASE_WEBHOOK_NAMES, value: "leaderlease-webhook.leaderlease-system.svc,leaderlease-webhook.leaderlease-system.svc.cluster.local"}
            - {name: LEADERLEASE_WEBHOOK_CONFIGURATION, value: leaderlease-leaderlease-system}
            - {name: LEADERLEASE_CA_DAYS, value: "3650"}
            - {name: LEADERLEASE_CERT_DAYS, value: "90"}
            - {name: LEADERLEASE_RENEW_BEFORE_DAYS, value: "30"}
            - {name: LEADERLEASE_CA_OVERLAP_HOURS, value: "168"}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits:
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        -
          name: api-token
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        - name: tmp
          # In memory, because the cluster autoscaler does not remove a host whose pods have files on its disk.
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
---
# Source: leaderlease/templates/tls-job.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob has at most 52 characters.
  name: leaderlease-certificates
  namespace: leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: certificates
spec:
  # Without startingDeadlineSeconds, a cluster that was switched off makes up for the missed run when it returns.
  schedule: "*/5 * * * *"
  # A Job that never ends, for example with an image that cannot be pulled, must not block all later ones.
  concurrencyPolicy: Replace
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 5
      template:
        metadata:
          labels:
            helm.sh/chart: leaderlease-0.15.0
            app.kubernetes.io/name: leaderlease
            app.kubernetes.io/instance: leaderlease
            app.kubernetes.io/version: "0.15.0"
            app.kubernetes.io/managed-by: kustomize
            app.kubernetes.io/part-of: leaderlease
            app.kubernetes.io/component: certificates
        spec:
          restartPolicy: OnFailure
          serviceAccountName: leaderlease-certificates
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: certificates
              image: leaderlease/operator:0.15.0
              imagePullPolicy: IfNotPresent
              args: [certificates]
              # Show the reason for an exit in `kubectl describe pod`.
              terminationMessagePolicy: FallbackToLogsOnError
              env:
                - {name: LEADERLEASE_NAMESPACE, value: "leaderlease-system"}
                - {name: LEADERLEASE_PREFIX, value: leaderlease}
                - {name: LEADERLEASE_NODE_NAMES, value: "localhost,*.leaderlease-node.leaderlease-system,leaderlease.leaderlease-system,*.leaderlease-node.leaderlease-system.svc,leaderlease.leaderlease-system.svc,*.leaderlease-node.leaderlease-system.svc.cluster.local,leaderlease.leaderlease-system.svc.cluster.local,127.0.0.1"}
                - {name: LEADERLEASE_OPERATOR_NAMES, value: leaderlease-operator}
                - {name: LEADERLEASE_WEBHOOK_NAMES, value: "leaderlease-webhook.leaderlease-system.svc,leaderlease-webhook.leaderlease-system.svc.cluster.local"}
                - {name: LEADERLEASE_WEBHOOK_CONFIGURATION, value: leaderlease-leaderlease-system}
                - {name: LEADERLEASE_CA_DAYS, value: "3650"}
                - {name: LEADERLEASE_CERT_DAYS, value: "90"}
                - {name: LEADERLEASE_RENEW_BEFORE_DAYS, value: "30"}
                - {name: LEADERLEASE_CA_OVERLAP_HOURS, value: "168"}
              resources:
                requests: {cpu: 50m, memory: 128Mi}
                limits:
                  memory: 256Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
                runAsNonRoot: true
                seccompProfile:
                  type: RuntimeDefault
              volumeMounts:
                - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            -
              name: api-token
              projected:
                defaultMode: 0440
                sources:
                  - serviceAccountToken: {path: token, expirationSeconds: 3600}
                  - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
                  - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
            - name: tmp
              # In memory, because the cluster autoscaler does not remove a host whose pods have files on its disk.
              emptyDir: {medium: Memory, sizeLimit: 16Mi}
---
# Source: leaderlease/templates/webhook.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: leaderlease-leaderlease-system
  labels:
    helm.sh/chart: leaderlease-0.15.0
    app.kubernetes.io/name: leaderlease
    app.kubernetes.io/instance: leaderlease
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: kustomize
    app.kubernetes.io/part-of: leaderlease
    app.kubernetes.io/component: webhook
  annotations:
    admissions.enforcer/disabled: "true"
webhooks:
  - name: inject.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    # If the webhook is down, Ignore avoids an outage: the pod starts without its sidecar and never leads,
    # and an Event reports this. Fail rejects the pod instead.
    failurePolicy: Ignore
    timeoutSeconds: 5
    # Another webhook may add containers afterwards; injection is idempotent, so a second call is safe.
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
        - {key: leaderlease.dev/inject, operator: Exists}
        - {key: leaderlease.dev/inject, operator: NotIn, values: ["false"]}
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-public, kube-node-lease]}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
      # Before the operator evicts a pod, it checks with a labelled dry run that the API server calls this webhook.
      - {apiGroups: [""], apiVersions: [v1], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
    clientConfig:
      service: {name: leaderlease-webhook, namespace: leaderlease-system, path: /mutate, port: 443}
  # Wraps the program of a singleton. No namespace is excluded, because a pod without its wrapper would work unelected.
  - name: singleton.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: 5
    objectSelector:
      matchExpressions:
        - {key: leaderlease.dev/singleton, operator: Exists}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchConditions:
      - name: is-not-wrapped
        expression: >-
          object.spec.containers == null ||
          !object.spec.containers.exists(c, c.?command[?0].orValue('') == '/leaderlease/ld.so')
    clientConfig:
      service: {name: leaderlease-webhook, namespace: leaderlease-system, path: /singleton, port: 443}
  # Reviews the workloads of singletons. No other workload matches the conditions, so it does not need the operator.
  - name: workloads.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: 5
    rules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [deployments, statefulsets, daemonsets], operations: [CREATE, UPDATE], scope: Namespaced}
      - {apiGroups: [batch], apiVersions: [v1], resources: [cronjobs], operations: [CREATE, UPDATE], scope: Namespaced}
      - {apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE], scope: Namespaced}
    matchConditions:
      # The label also counts if it is misplaced or misspelt. A Job that is started by hand needs only the marker.
      # The search for a misspelling is bounded, because the API server refuses an object for which it costs too much.
      - name: has-label
        expression: >-
          [object, oldObject].exists(w, w != null &&
            [w.?metadata, w.?spec.?template.?metadata, w.?spec.?jobTemplate.?metadata, w.?spec.?jobTemplate.?spec.?template.?metadata].exists(m,
              [m.?labels.orValue({}), m.?annotations.orValue({})].exists(keys,
                'leaderlease.dev/singleton' in keys ||
                size(keys) <= 100 && keys.exists(key, key.matches('(?i)^leader-?leases?[.][a-z.]+/sin'))))) ||
          object.?metadata.?annotations[?'cronjob.kubernetes.io/instantiate'].hasValue() &&
            object.?spec.?template.?spec.?containers.orValue([]).exists(c, c.?command[?0].orValue('') == '/leaderlease/run')
      - name: changes-template-or-label
        expression: >-
          oldObject == null ||
          object.?spec.?template != oldObject.?spec.?template ||
          object.?spec.?jobTemplate != oldObject.?spec.?jobTemplate ||
          object.metadata.?labels[?'leaderlease.dev/singleton'].hasValue() &&
            !oldObject.metadata.?labels[?'leaderlease.dev/singleton'].hasValue()
    clientConfig:
      service: {name: leaderlease-webhook, namespace: leaderlease-system, path: /singleton, port: 443}
  # Keeps the replicas of the nodes when a manifest with another number is applied: by GitOps tools, or a rollback.
  - name: replicas.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    # An upgrade must work while the operator is down.
    failurePolicy: Ignore
    timeoutSeconds: 5
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: leaderlease
        app.kubernetes.io/instance: leaderlease
        app.kubernetes.io/component: node
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "leaderlease-system"}
    rules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [UPDATE], scope: Namespaced}
    clientConfig:
      service: {name: leaderlease-webhook, namespace: leaderlease-system, path: /mutate, port: 443}
