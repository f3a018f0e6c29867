# Every flag of `leaderlease node` and `leaderlease operator`, for the checks of extraArgs, extraEnv and extraEnvFrom.
#   options:   flags with a value that users can set
#   switches:  flags without a value that users can set
#   reserved:  flags that users cannot set, also not by their variables, and what to do instead
#   variables: reserved variables that have no flag
# Only listed flags pass. A list of forbidden ones would miss $(VAR), subcommands and new flags.
node:
  options: [bootstrap-timeout, disk-timeout, log-format, log-level, replace-after]
  switches: [auto-declare, no-auto-declare, metrics-show-keys, no-metrics-show-keys, tls-client-auth, no-tls-client-auth]
  reserved:
    name: a node has the name of its pod; use fullnameOverride when you install
    peers: use node.replicas
    cluster: use quorum.clusterUID
    data: use node.persistence
    era: >-
      the operator begins a new era when the LeaderQuorum gets the annotation leaderlease.dev/give-up;
      `kubectl describe leaderquorum` prints the command if a majority of the disks is lost
    longest-grant: the operator computes it from the LeaderLeases; use their spec.leaseDuration
    locks-ended: use `kubectl annotate --overwrite leaderquorum NAME leaderlease.dev/locks-ended=ERA`
    bootstrap: use quorum.bootstrap
    bootstrap-listen: use quorum.bootstrap
    await-permit: use quorum.bootstrap
    known-clusters: use quorum.bootstrap
    join: use node.replicas to add nodes, and node.replaceAfterSeconds to replace them
    replace-damaged: use node.replaceAfterSeconds
    auto-replace: use node.replaceAfterSeconds
    config: the chart cannot check a file; use node.extraArgs for each of its settings
    listen-client: use node.listenAddress
    listen-peer: use node.listenAddress
    listen-http: use node.listenAddress
    tls-cert: use tls.mode and tls.existingSecret.node
    tls-key: use tls.mode and tls.existingSecret.node
    tls-ca: use tls.mode and tls.existingSecret.node
    auth: use auth.mode
    viewer-account: bind the chart's Role for viewers to those who may read
    administrator-account: bind the chart's Role for administrators to those who may do everything
  variables: {}
operator:
  options: [compact-threshold, inject-defaults, inject-image, inject-pull-policy, log-format, log-level, pod-selector, resync]
  switches: []
  reserved:
    identity: a replica has the name of its pod; use fullnameOverride when you install
    namespace: use `helm install --namespace`
    quorum: use quorum.name and node.replicas
    lease-quorum: use quorum.name
    own-quorum: use quorum.name, quorum.clusterUID and node.replicas
    nodes: use fullnameOverride when you install
    kubeconfig: the operator must run in the cluster of its nodes; use operator.serviceAccount for other credentials
    context: the operator must run in the cluster of its nodes; use `helm install --kube-context`
    watch-namespace: use operator.watchNamespaces
    allow-replace: use leaseEndpoint.allow
    audience: use auth.audience
    evict-missed: use webhook.evictMissed
    listen-http: use operator.listenAddress
    webhook-listen: use webhook.enabled, webhook.port and operator.listenAddress
    webhook-cert: use tls.mode and tls.existingSecret.webhook
    webhook-key: use tls.mode and tls.existingSecret.webhook
    tls-cert: use tls.mode and tls.existingSecret.operator
    tls-key: use tls.mode and tls.existingSecret.operator
    tls-ca: use tls.mode and tls.existingSecret.operator
  variables:
    POD_ID: a replica has the name of its pod; use fullnameOverride when you install
    KUBECONFIG: the operator must run in the cluster of its nodes; use operator.serviceAccount for other credentials
