# Rendered from values.yaml by `make manifests`: do not edit.
valuesVersion: 1
nameOverride: ''
fullnameOverride: ''
commonLabels: {}
logFormat: text
images:
  agent:
    repository: leaderlease/agent
    tag: ''
    digest: ''
  operator:
    repository: leaderlease/operator
    tag: ''
    digest: ''
  pullPolicy: IfNotPresent
  pullSecrets: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  capabilities:
    drop:
    - ALL
  seccompProfile:
    type: RuntimeDefault
quorum:
  name: default
  bootstrap: true
  clusterUID: ''
node:
  replicas: 3
  logLevel: info
  listenAddress: 0.0.0.0
  bootstrapTimeoutSeconds: 60
  replaceAfterSeconds: 60
  diskTimeoutSeconds: 25
  persistence:
    enabled: true
    size: 1Gi
    storageClassName: ''
    accessModes:
    - ReadWriteOnce
    fixOwner: false
    retention:
      whenDeleted: Retain
      whenScaled: Retain
  updateStrategy:
    type: RollingUpdate
    partition: 0
    rolloutPod: true
  minReadySeconds: 5
  preStopSleepSeconds: 1
  terminationGracePeriodSeconds: 15
  podDisruptionBudget:
    enabled: true
    minAvailable: null
  topologySpread:
    host: ScheduleAnyway
    zone: ScheduleAnyway
  rebalance: true
  statefulSetAnnotations: {}
  resources:
    requests:
      cpu: 100m
      memory: 96Mi
    limits:
      memory: 512Mi
  priorityClassName: ''
  nodeSelector: {}
  tolerations: []
  tolerationSeconds: null
  affinity: {}
  podLabels: {}
  podAnnotations: {}
  topologySpreadConstraints: []
  runtimeClassName: ''
  hostUsers: null
  dnsConfig: {}
  hostAliases: []
  extraArgs: []
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  extraIngress: []
  extraEgress: []
  service:
    annotations: {}
  serviceAccount:
    create: true
    name: ''
    annotations: {}
  livenessProbe:
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6
  readinessProbe:
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 3
operator:
  replicas: 2
  logLevel: info
  listenAddress: 0.0.0.0
  hostNetwork: false
  watchNamespaces: []
  podSelector: leaderlease.dev/inject
  resyncSeconds: 300
  compactThreshold: 100000
  deploymentAnnotations: {}
  revisionHistoryLimit: null
  terminationGracePeriodSeconds: 15
  podDisruptionBudget:
    enabled: true
  topologySpread:
    host: ScheduleAnyway
    zone: ScheduleAnyway
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    limits:
      memory: 512Mi
  priorityClassName: ''
  nodeSelector: {}
  tolerations: []
  tolerationSeconds: null
  affinity: {}
  podLabels: {}
  podAnnotations: {}
  topologySpreadConstraints: []
  runtimeClassName: ''
  hostUsers: null
  dnsConfig: {}
  hostAliases: []
  extraArgs: []
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  extraIngress: []
  extraEgress: []
  serviceAccount:
    create: true
    name: ''
    annotations: {}
  livenessProbe:
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6
  readinessProbe:
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 3
webhook:
  enabled: true
  port: 9443
  defaults: {}
  failurePolicy: Ignore
  evictMissed: true
  timeoutSeconds: 5
  namespaceSelector: {}
  annotations: {}
leaseEndpoint:
  allow: []
auth:
  mode: tokens
  audience: leaderlease
tls:
  mode: selfSigned
  selfSigned:
    caDays: 3650
    certDays: 365
    renewBeforeDays: 120
    caOverlapHours: 168
    schedule: 17 * * * *
  job:
    caDays: 3650
    certDays: 90
    renewBeforeDays: 30
    caOverlapHours: 168
    keep: false
    schedule: 17 3 * * *
    podAnnotations: {}
    priorityClassName: ''
    resources: {}
  certManager:
    issuerRef: {}
    duration: 2160h
    renewBefore: 720h
  existingSecret:
    node: ''
    operator: ''
    webhook: ''
    webhookCABundle: ''
crds:
  enabled: true
  keep: true
  annotations: {}
rbac:
  create: true
  aggregateClusterRoles: true
  priorityClassQuota: false
networkPolicy:
  enabled: true
  egress: false
  apiServerPorts:
  - 443
  - 6443
  clientsFrom: []
  metricsFrom: []
metrics:
  podMonitor:
    enabled: false
    sidecars: true
    interval: 15s
    scrapeTimeout: ''
    relabelings: []
    metricRelabelings: []
    labels: {}
  serviceMonitor:
    enabled: false
    interval: 15s
    scrapeTimeout: ''
    relabelings: []
    metricRelabelings: []
    labels: {}
  prometheusRule:
    enabled: false
    runbookURL: ''
    labels: {}
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: '1'
    annotations: {}
tests:
  enabled: true
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  resources: {}
extraObjects: []
