# Three pods behind a Service that routes to the leader. A rollout or a transfer loses almost no request:
#   kubectl create configmap web --from-file=examples/python/leader_only_server.py
#   kubectl apply -f examples/web.yaml
#   kubectl exec deploy/web -c app -- env no_proxy=web-leader \
#     python3 -c "import urllib.request as u; print(u.urlopen('http://web-leader').read())"
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: web
spec:
  leaseDuration: 3s
  candidates:
    podSelector:
      matchLabels: {app: web}
    serviceAccountNames: [web]
  leaderService:
    name: web-leader
    ports:
      - {name: http, port: 80, targetPort: 8080}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels:
        app: web
        leaderlease.dev/inject: web
    spec:
      serviceAccountName: web
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      # A drain must leave a ready pod on another host.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: web}
          matchLabelKeys: [pod-template-hash]
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: leaderlease/agent:0.15.0
          imagePullPolicy: IfNotPresent
          command: [python3, -u, /app/leader_only_server.py, "8080", "web-leader:80"]
          ports:
            - {name: http, containerPort: 8080}
          # Standbys are ready too. The sidecar watches this port, and steps down if it closes.
          readinessProbe:
            httpGet: {path: /healthz, port: 8080}
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: app, mountPath: /app, readOnly: true}
      volumes:
        - name: app
          configMap: {name: web}
