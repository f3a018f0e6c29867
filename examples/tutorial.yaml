# The lease, the cashiers and the till of docs/tutorial.md, which also creates the ConfigMap with their programs.
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: cashier
spec:
  leaseDuration: 5s
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cashier
spec:
  replicas: 2
  selector:
    matchLabels: {app: cashier}
  template:
    metadata:
      labels: {app: cashier, leaderlease.dev/inject: cashier}
      annotations: {leaderlease.dev/sidecar: "false"}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          # Your image, with the package leaderlease in it.
          image: leaderlease/agent:0.15.0
          command: [python3, /app/cashier.py]
          env:
            - {name: TILL_URL, value: "http://till:8080"}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: programs, mountPath: /app}
      volumes:
        - name: programs
          configMap: {name: programs}
---
# Stands in for your database. Its data ends with the pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: till
spec:
  selector:
    matchLabels: {app: till}
  template:
    metadata:
      labels: {app: till}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: leaderlease/agent:0.15.0
          command: [python3, /app/fenced_service.py, "0.0.0.0:8080", /data/till.db]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: programs, mountPath: /app}
            - {name: data, mountPath: /data}
      volumes:
        - name: programs
          configMap: {name: programs}
        - name: data
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: till
spec:
  selector: {app: till}
  ports:
    - port: 8080
