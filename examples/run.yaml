# Two pods without a sidecar: `leaderlease run` starts the application in the one that is elected.
#
#   kubectl apply -f examples/run.yaml
#   kubectl get ll reports -w
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: reports
spec:
  candidates:
    podSelector:
      matchLabels: {app: reports}
    serviceAccountNames: [reports]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: reports
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: reports
spec:
  replicas: 2
  selector:
    matchLabels: {app: reports}
  template:
    metadata:
      labels: {app: reports, leaderlease.dev/inject: reports}
      annotations: {leaderlease.dev/sidecar: "false"}
    spec:
      serviceAccountName: reports
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          # Your image, with the package leaderlease in it.
          image: leaderlease/agent:0.15.0
          imagePullPolicy: IfNotPresent
          command: [leaderlease, run, --]
          args: [python3, -u, -c, "import os, signal; print('I lead, under term', os.environ['LEASE_TERM']); signal.pause()"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 48Mi}
            limits: {memory: 128Mi}
