# Two pods without a sidecar, whose program elects with the Python SDK.
#
#   kubectl apply -f examples/sdk.yaml
#   kubectl get ll invoices -w
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: invoices
spec:
  candidates:
    podSelector:
      matchLabels: {app: invoices}
    serviceAccountNames: [invoices]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: invoices
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: invoices
data:
  app.py: |
    import os
    import signal

    from leaderlease import blocking

    LEASE = f"{os.environ['POD_NAMESPACE']}/invoices"


    def work(lease):
        print("I lead, under term", lease.term)
        while not lease.ending.wait(1.0):
            lease.check(need=0.2)  # before each act; give lease.term to what you write to


    signal.signal(signal.SIGTERM, lambda *_: exit())  # leaves the election below, which releases the lease
    with blocking.connect() as client:
        blocking.elect(client, LEASE, os.environ["POD_NAME"], on_started=work, on_stopped=lambda: print("I stand by"))
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: invoices
spec:
  replicas: 2
  selector:
    matchLabels: {app: invoices}
  template:
    metadata:
      labels: {app: invoices, leaderlease.dev/inject: invoices}
      annotations: {leaderlease.dev/sidecar: "false"}
    spec:
      serviceAccountName: invoices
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
          command: [python3, -u, /app/app.py]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 48Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: app, mountPath: /app, readOnly: true}
      volumes:
        - name: app
          configMap: {name: invoices}
