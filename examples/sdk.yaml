# Two pods without a sidecar, whose program elects with the Python SDK.
#
# Once for each namespace, the authority that the nodes are known by:
#   kubectl get leaderquorum default -o jsonpath='{.status.access.ca}' > ca.crt
#   kubectl create configmap leaderlease-ca --from-file=ca.crt
# Then:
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
    from pathlib import Path

    from leaderlease import blocking

    LEASE = f"{os.environ['POD_NAMESPACE']}/invoices"
    FILES = Path("/var/run/leaderlease")


    def token():
        """Read it for each connection, for the kubelet renews it."""
        return (FILES / "token").read_text().strip()


    def work(lease):
        print("I lead, under term", lease.term)
        while not lease.ending.wait(1.0):
            lease.check(need=0.2)  # before each act; give lease.term to what you write to


    signal.signal(signal.SIGTERM, lambda *_: exit())  # leaves the election below, which releases the lease
    with blocking.connect(tls=(None, None, str(FILES / "ca.crt")), token=token, pod_uid=os.environ["POD_UID"]) as client:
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
      labels:
        app: invoices
        # No sidecar. The operator looks at pods that have this label, so without it none is admitted.
        leaderlease.dev/inject: "false"
    spec:
      serviceAccountName: invoices
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          # Your image, with the package leaderlease in it.
          image: leaderlease/agent:0.11.0
          imagePullPolicy: IfNotPresent
          command: [python3, -u, /app/app.py]
          env:
            # The name says who leads, the uid that the token is this pod's.
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: LEADERLEASE_ENDPOINTS, value: "leaderlease.leaderlease-system.svc:7400"}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 48Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: leaderlease, mountPath: /var/run/leaderlease, readOnly: true}
            - {name: app, mountPath: /app, readOnly: true}
      volumes:
        - name: leaderlease
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, audience: leaderlease, expirationSeconds: 3600}
              - configMap: {name: leaderlease-ca}
        - name: app
          configMap: {name: invoices}
