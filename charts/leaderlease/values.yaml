# Values of the LeaderLease chart. `values.schema.json` refuses keys that are not listed here. docs/chart.md shows them as a table.

# -- Do not set it. It tells the chart which values are new after `helm upgrade --reuse-values`.
valuesVersion: 1
# -- Replaces the chart's name in the names of all objects.
nameOverride: ""
# -- Prefix of the names of all objects. Default: the release name, or release-chart.
fullnameOverride: ""
# -- Labels for all objects.
commonLabels: {}
# -- Log format of all pods of the chart, and the default for injected sidecars: text or json.
logFormat: text

images:
  agent:
    # -- Image of nodes and sidecars.
    repository: leaderlease/agent
    # -- Tag of the image. Default: the chart's appVersion.
    tag: ""
    # -- Digest of the image, sha256:...; overrides the tag.
    digest: ""
  operator:
    # -- Image of the operator.
    repository: leaderlease/operator
    # -- Tag of the image. Default: the chart's appVersion.
    tag: ""
    # -- Digest of the image, sha256:...; overrides the tag.
    digest: ""
  # -- Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # -- Image pull secrets in the namespace of the release, [{name: ...}].
  pullSecrets: []

# -- Security context of all pods. On OpenShift, the chart omits the default user and groups.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# -- Security context of the chart's own containers.
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}

quorum:
  # -- Name of the LeaderQuorum. Each release needs its own.
  name: default
  # -- Let the nodes create the quorum when their disks are blank. The first installation needs this, and so does a recovery after lost disks.
  bootstrap: true
  # -- UUID of the cluster, which the nodes store on their disks. Default: that of the existing LeaderQuorum, or one derived from the Kubernetes cluster, namespace and release name.
  clusterUID: ""

node:
  # -- Number of nodes: 1, 3, 5, 7 or 9. A change resizes the running quorum.
  replicas: 3
  # -- Log level: debug, info, warning or error.
  logLevel: info
  # -- Address to listen on. Both 0.0.0.0 and "::" mean all IPv4 and IPv6 addresses of the pod.
  listenAddress: 0.0.0.0
  # -- Seconds that a new node waits for the others before Kubernetes restarts it.
  bootstrapTimeoutSeconds: 60
  # -- Seconds until a pod with an empty disk replaces its lost member. 0 disables it.
  replaceAfterSeconds: 60
  # -- Seconds without a successful write after which a node exits. After a power loss, its next start waits twice as long.
  diskTimeoutSeconds: 25
  persistence:
    # -- Store the data of each node in a PersistentVolumeClaim. false uses an emptyDir, for tests only: deleting a pod loses its member.
    enabled: true
    # -- Size of the claim.
    size: 1Gi
    # -- Storage class, if not the cluster's default.
    storageClassName: ""
    # -- Access modes of the claim.
    accessModes: [ReadWriteOnce]
    # -- Change the owner of the volume in an init container that runs as root. Needed for volumes that ignore fsGroup, such as hostPath; refused by the restricted Pod Security level.
    fixOwner: false
    retention:
      # -- Retain or Delete the claims when the StatefulSet is deleted. Retain preserves the terms.
      whenDeleted: Retain
      # -- Retain or Delete the claims when the StatefulSet is scaled down.
      whenScaled: Retain
  updateStrategy:
    # -- RollingUpdate: the operator restarts one node at a time. OnDelete: you delete the pods.
    type: RollingUpdate
    # -- Update only nodes with this ordinal or a higher one, for a canary.
    partition: 0
    # -- Run a small pod that is ready once the nodes are updated, so that `helm --wait`, `--atomic` and GitOps tools follow an update. Needs rbac.create.
    rolloutPod: true
  # -- Seconds that a node must be ready before the operator restarts the next one.
  minReadySeconds: 5
  # -- Delay before SIGTERM, in seconds, so that Services can remove the endpoint.
  preStopSleepSeconds: 1
  # -- Seconds until Kubernetes kills a pod that does not stop.
  terminationGracePeriodSeconds: 15
  podDisruptionBudget:
    # -- Create a PodDisruptionBudget. With one node there is none, because it would block every drain.
    enabled: true
    # -- Nodes that must stay available. Default: the majority, which follows a resize.
    minAvailable: null
  topologySpread:
    # -- Spread the pods across hosts: DoNotSchedule, ScheduleAnyway, or empty for no constraint.
    host: ScheduleAnyway
    # -- Spread the pods across zones: DoNotSchedule, ScheduleAnyway, or empty for no constraint.
    zone: ScheduleAnyway
  # -- Let the operator move a node away from a shared host, if another host is free and the volume can follow.
  rebalance: true
  # -- Additional annotations of the StatefulSet.
  statefulSetAnnotations: {}
  # -- Resource requests and limits. A CPU limit delays renewals.
  resources:
    requests: {cpu: 100m, memory: 96Mi}
    limits: {memory: 512Mi}
  # -- PriorityClass of the pods.
  priorityClassName: ""
  # -- Node selector of the pods.
  nodeSelector: {}
  # -- Tolerations of the pods.
  tolerations: []
  # -- Seconds until Kubernetes evicts a pod from a host that is unreachable or not ready, unless `tolerations` cover that. Default: that of Kubernetes, usually 300.
  tolerationSeconds: null
  # -- Affinity of the pods.
  affinity: {}
  # -- Additional labels of the pods.
  podLabels: {}
  # -- Additional annotations of the pods.
  podAnnotations: {}
  # -- Additional spread constraints. Each replaces the chart's constraint with the same topologyKey. The default labelSelector selects these pods.
  topologySpreadConstraints: []
  # -- RuntimeClass of the pods.
  runtimeClassName: ""
  # -- false runs the pods in a user namespace, which excludes the host network. Default: not set.
  hostUsers: null
  # -- DNS settings of the pods, in addition to those of the cluster.
  dnsConfig: {}
  # -- Additional entries in /etc/hosts of the pods.
  hostAliases: []
  # -- Additional flags, such as [--log-level=debug]. Flags that the chart manages are refused.
  extraArgs: []
  # -- Additional environment variables, with value or valueFrom. Variables that the chart manages are refused.
  extraEnv: []
  # -- ConfigMaps and Secrets with additional variables. They cannot override the chart's variables.
  extraEnvFrom: []
  # -- Additional volumes of the pods.
  extraVolumes: []
  # -- Additional mounts of the chart's container.
  extraVolumeMounts: []
  # -- Additional containers of the pods.
  extraContainers: []
  # -- Additional init containers, which run after those of the chart.
  extraInitContainers: []
  # -- Additional ingress rules of the NetworkPolicy, for example for the port of an extra container.
  extraIngress: []
  # -- Additional egress rules of the NetworkPolicy. Used only with networkPolicy.egress.
  extraEgress: []
  service:
    # -- Additional annotations of the client Service.
    annotations: {}
  serviceAccount:
    # -- Create the service account. false uses an existing one.
    create: true
    # -- Name of the service account. Default: that of the StatefulSet or Deployment.
    name: ""
    # -- Annotations of the service account.
    annotations: {}
  livenessProbe:
    # -- Seconds between two probes.
    periodSeconds: 10
    # -- Timeout of a probe, in seconds.
    timeoutSeconds: 5
    # -- Consecutive failures after which Kubernetes restarts the container.
    failureThreshold: 6
  readinessProbe:
    # -- Seconds between two probes.
    periodSeconds: 2
    # -- Timeout of a probe, in seconds.
    timeoutSeconds: 2
    # -- Consecutive failures after which the pod is not ready.
    failureThreshold: 3

operator:
  # -- Number of replicas; one is active, the others are on standby. 0 installs only the nodes.
  replicas: 2
  # -- Log level: debug, info, warning or error.
  logLevel: info
  # -- Address to listen on. Both 0.0.0.0 and "::" mean all IPv4 and IPv6 addresses of the pod.
  listenAddress: 0.0.0.0
  # -- Use the host network if the API server cannot reach pods. Each replica then needs a different host.
  hostNetwork: false
  # -- Namespaces to watch; empty: all. The operator gets permissions only in these namespaces.
  watchNamespaces: []
  # -- Label selector of the pods to watch.
  podSelector: leaderlease.dev/inject
  # -- Seconds after which the operator checks all objects again.
  resyncSeconds: 300
  # -- Compact the quorum when this many leases have no holder and all nodes are healthy, at most every 10 minutes. 0 disables it. A compaction pauses renewals briefly, so leases as short as 1 s can be lost.
  compactThreshold: 100000
  # -- Annotations of the Deployment.
  deploymentAnnotations: {}
  # -- Number of old ReplicaSets to keep. Default: that of Kubernetes.
  revisionHistoryLimit: null
  # -- Seconds until Kubernetes kills a pod that does not stop.
  terminationGracePeriodSeconds: 15
  podDisruptionBudget:
    # -- Create a PodDisruptionBudget that keeps one replica available. Needs at least two replicas.
    enabled: true
  topologySpread:
    # -- Spread the pods across hosts: DoNotSchedule, ScheduleAnyway, or empty for no constraint.
    host: ScheduleAnyway
    # -- Spread the pods across zones: DoNotSchedule, ScheduleAnyway, or empty for no constraint.
    zone: ScheduleAnyway
  # -- Resource requests and limits.
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 512Mi}
  # -- PriorityClass of the pods.
  priorityClassName: ""
  # -- Node selector of the pods.
  nodeSelector: {}
  # -- Tolerations of the pods.
  tolerations: []
  # -- Seconds until Kubernetes evicts a pod from a host that is unreachable or not ready, unless `tolerations` cover that. Default: that of Kubernetes, usually 300.
  tolerationSeconds: null
  # -- Affinity of the pods.
  affinity: {}
  # -- Additional labels of the pods.
  podLabels: {}
  # -- Additional annotations of the pods.
  podAnnotations: {}
  # -- Additional spread constraints. Each replaces the chart's constraint with the same topologyKey. The default labelSelector selects these pods.
  topologySpreadConstraints: []
  # -- RuntimeClass of the pods.
  runtimeClassName: ""
  # -- false runs the pods in a user namespace, which excludes the host network. Default: not set.
  hostUsers: null
  # -- DNS settings of the pods, in addition to those of the cluster.
  dnsConfig: {}
  # -- Additional entries in /etc/hosts of the pods.
  hostAliases: []
  # -- Additional flags, such as [--log-level=debug]. Flags that the chart manages are refused.
  extraArgs: []
  # -- Additional environment variables, with value or valueFrom. Variables that the chart manages are refused.
  extraEnv: []
  # -- ConfigMaps and Secrets with additional variables. They cannot override the chart's variables.
  extraEnvFrom: []
  # -- Additional volumes of the pods.
  extraVolumes: []
  # -- Additional mounts of the chart's container.
  extraVolumeMounts: []
  # -- Additional containers of the pods.
  extraContainers: []
  # -- Additional init containers, which run after those of the chart.
  extraInitContainers: []
  # -- Additional ingress rules of the NetworkPolicy, for example for the port of an extra container.
  extraIngress: []
  # -- Additional egress rules of the NetworkPolicy. Used only with networkPolicy.egress.
  extraEgress: []
  serviceAccount:
    # -- Create the service account. false uses an existing one.
    create: true
    # -- Name of the service account. Default: that of the StatefulSet or Deployment.
    name: ""
    # -- Annotations of the service account.
    annotations: {}
  livenessProbe:
    # -- Seconds between two probes.
    periodSeconds: 10
    # -- Timeout of a probe, in seconds.
    timeoutSeconds: 5
    # -- Consecutive failures after which Kubernetes restarts the container.
    failureThreshold: 6
  readinessProbe:
    # -- Seconds between two probes.
    periodSeconds: 2
    # -- Timeout of a probe, in seconds.
    timeoutSeconds: 2
    # -- Consecutive failures after which the pod is not ready.
    failureThreshold: 3

webhook:
  # -- Inject sidecars into pods with the label leaderlease.dev/inject. If disabled, use `leaderlease inject -f -`.
  enabled: true
  # -- Port of the webhook, which the API server must reach.
  port: 9443
  # -- Defaults for some injection annotations of pods, without their prefix, such as {resources-limits-cpu: 100m}.
  defaults: {}
  # -- While the operator is unavailable, Ignore lets pods start without a sidecar. Fail keeps them from starting.
  failurePolicy: Ignore
  # -- Evict pods that started without their sidecar, if their controller replaces them and the replacement gets one.
  evictMissed: true
  # -- Seconds that the API server waits for an answer.
  timeoutSeconds: 5
  # -- Namespaces whose pods get sidecars. Singletons ignore this and failurePolicy. Default: all except kube-system, kube-public and kube-node-lease.
  namespaceSelector: {}
  # -- Additional annotations of the MutatingWebhookConfiguration.
  annotations: {}

leaseEndpoint:
  # -- LeaderLeases that may replace a Lease of another namespace, [{leaderLease: NAMESPACE/NAME, lease: NAMESPACE/NAME}]. Whoever can create that LeaderLease can stop the program that elects on the Lease.
  allow: []

auth:
  # -- tokens: clients need a ServiceAccount token or a certificate. open: every client has all permissions; for tests only.
  mode: tokens
  # -- Audience of the tokens.
  audience: leaderlease

tls:
  # -- Source of the certificates: selfSigned (by Helm, renewed by a CronJob), job (by a Job, for GitOps), certManager or existingSecret.
  mode: selfSigned
  selfSigned:
    # -- Lifetime of the two CAs, in days.
    caDays: 3650
    # -- Lifetime of certificates, in days.
    certDays: 365
    # -- The CronJob and upgrades renew certificates that expire within this many days.
    renewBeforeDays: 120
    # -- Hours for which a new CA is trusted before it signs, and the old CA afterwards.
    caOverlapHours: 168
    # -- Schedule of the renewal Job, in cron syntax.
    schedule: "17 * * * *"
  job:
    # -- Lifetime of the two CAs, in days.
    caDays: 3650
    # -- Lifetime of certificates, in days.
    certDays: 90
    # -- The Job renews certificates that expire within this many days.
    renewBeforeDays: 30
    # -- Hours for which a new CA is trusted before it signs, and the old CA afterwards.
    caOverlapHours: 168
    # -- Keep the Job that created the first certificates. Otherwise GitOps tools keep recreating it.
    keep: false
    # -- Schedule of the renewal Job, in cron syntax.
    schedule: "17 3 * * *"
    # -- Annotations of the pods of both Jobs, also in mode selfSigned.
    podAnnotations: {}
    # -- PriorityClass of the CronJob's pods, also in mode selfSigned. Choose one with `preemptionPolicy: Never`, or every run can preempt a pod.
    priorityClassName: ""
    # -- Resources of both Jobs, also in mode selfSigned. Default: requests of 50m and 128Mi, a limit of 256Mi, and the operator's CPU limit.
    resources: {}
  certManager:
    # -- Issuer of all certificates, {kind, name, group}. Default: the chart creates two CAs.
    issuerRef: {}
    # -- Lifetime of certificates.
    duration: 2160h
    # -- Time before expiry at which certificates are renewed.
    renewBefore: 720h
  existingSecret:
    # -- Secret with ca.crt, tls.crt and tls.key of the nodes.
    node: ""
    # -- Secret with ca.crt, tls.crt and tls.key of the operator, signed by the same CA.
    operator: ""
    # -- Secret with tls.crt and tls.key of the webhook.
    webhook: ""
    # -- CA of the webhook's certificate, as PEM text.
    webhookCABundle: ""

crds:
  # -- Install the CustomResourceDefinitions and, since Kubernetes 1.30, the admission policies for sealed Leases.
  enabled: true
  # -- Keep the CustomResourceDefinitions, the admission policies and all LeaderLeases when the release is uninstalled.
  keep: true
  # -- Additional annotations of the CustomResourceDefinitions.
  annotations: {}

rbac:
  # -- Create roles and bindings, including the Roles for viewers and administrators, which are bound to nobody.
  create: true
  # -- Add the permissions for LeaderLeases to the built-in roles view, edit and admin.
  aggregateClusterRoles: true
  # -- Create a ResourceQuota that permits the pods' PriorityClass, if it is system-cluster-critical or system-node-critical. GKE requires one. Needs rbac.create.
  priorityClassQuota: false

networkPolicy:
  # -- Create NetworkPolicies that restrict connections to the nodes and the operator.
  enabled: true
  # -- Also restrict their outgoing connections to DNS, each other and the ports of the API server.
  egress: false
  # -- Ports of the API server.
  apiServerPorts: [443, 6443]
  # -- NetworkPolicy peers that can connect to the client port of the nodes. Default: all pods.
  clientsFrom: []
  # -- NetworkPolicy peers that can scrape metrics. Default: all pods. If they are fewer, the metrics show the key of each scheduled job.
  metricsFrom: []

metrics:
  podMonitor:
    # -- Create PodMonitors for the nodes and the operator. Needs the Prometheus operator.
    enabled: false
    # -- Also scrape the injected sidecars in all namespaces.
    sidecars: true
    # -- Time between two scrapes.
    interval: 15s
    # -- Timeout of a scrape, at most the interval. Default: that of Prometheus.
    scrapeTimeout: ""
    # -- Additional relabeling rules for targets.
    relabelings: []
    # -- Relabeling rules for samples.
    metricRelabelings: []
    # -- Additional labels, for the selector of your Prometheus.
    labels: {}
  serviceMonitor:
    # -- Create a ServiceMonitor instead. Do not enable both.
    enabled: false
    # -- Time between two scrapes.
    interval: 15s
    # -- Timeout of a scrape, at most the interval. Default: that of Prometheus.
    scrapeTimeout: ""
    # -- Additional relabeling rules for targets.
    relabelings: []
    # -- Relabeling rules for samples.
    metricRelabelings: []
    # -- Additional labels, for the selector of your Prometheus.
    labels: {}
  prometheusRule:
    # -- Create the alerts. Needs the Prometheus operator.
    enabled: false
    # -- Base URL of a copy of docs/runbooks, for links in alerts. Empty: no links.
    runbookURL: ""
    # -- Additional labels, for the selector of your Prometheus.
    labels: {}
  dashboard:
    # -- Create a ConfigMap with the Grafana dashboard.
    enabled: false
    # -- Labels of the ConfigMap, for the selector of the Grafana sidecar.
    labels: {grafana_dashboard: "1"}
    # -- Annotations of the ConfigMap, for example the folder in Grafana.
    annotations: {}

tests:
  # -- Create the pod of `helm test`, which acquires, reads and releases a lease.
  enabled: true
  # -- Additional annotations of that pod.
  podAnnotations: {}
  # -- Node selector of that pod.
  nodeSelector: {}
  # -- Tolerations of that pod.
  tolerations: []
  # -- Resources of that pod. Default: requests of 50m and 64Mi, and a limit of 128Mi.
  resources: {}

# -- Additional objects of the release, as maps or as strings of YAML. Both can contain Helm templates.
extraObjects: []
