# An unmodified Redis as a singleton: one pod runs it, one stands by, and the Service follows. See docs/singleton.md.
# This Redis is a cache without a password. Its data does not move with the lease.
#
#   kubectl apply -f examples/singleton.yaml
#   kubectl get ll cache -w
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata: {name: cache}
---
apiVersion: v1
kind: Service
metadata: {name: cache}
spec:
  selector: {app: cache, leaderlease.dev/role: leader}
  ports: [{port: 6379}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cache}
spec:
  replicas: 2
  selector:
    matchLabels: {app: cache}
  template:
    metadata:
      labels: {app: cache, leaderlease.dev/singleton: cache}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: cache}
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: redis
          image: redis:8
          command: [redis-server]
          args: [--protected-mode, "no", --save, ""]
          readinessProbe:
            exec: {command: [redis-cli, ping]}
            periodSeconds: 2
          livenessProbe:
            tcpSocket: {port: 6379}
            terminationGracePeriodSeconds: 1
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 256Mi}
