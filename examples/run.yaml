# Two pods without a sidecar: `leaderlease run` starts the application in the one that is elected.
#
# Once for each namespace, the authority that the nodes are known by:
#   kubectl get leaderquorum default -o jsonpath='{.status.access.ca}' > ca.crt
#   kubectl create configmap leaderlease-ca --from-file=ca.crt
# Then:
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
      labels:
        app: reports
        # No sidecar. The operator looks at pods that have this label, so without it none is admitted.
        leaderlease.dev/inject: "false"
    spec:
      serviceAccountName: reports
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
          command: [leaderlease, run, --]
          args: [python3, -u, -c, "import os, signal; print('I lead, under term', os.environ['LEASE_TERM']); signal.pause()"]
          env:
            # The name says who leads, the uid that the token is this pod's.
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: LEADERLEASE_LEASE, value: $(POD_NAMESPACE)/reports}
            - {name: LEADERLEASE_ENDPOINTS, value: "leaderlease.leaderlease-system.svc:7400"}
            - {name: LEADERLEASE_TLS_CA, value: /var/run/leaderlease/ca.crt}
            - {name: LEADERLEASE_TOKEN_FILE, value: /var/run/leaderlease/token}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 48Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: leaderlease, mountPath: /var/run/leaderlease, readOnly: true}
      volumes:
        - name: leaderlease
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, audience: leaderlease, expirationSeconds: 3600}
              - configMap: {name: leaderlease-ca}
