# For volumes that ignore fsGroup: an init container, running as root, gives each volume to the node's user.
# kubectl -n leaderlease-system patch statefulset leaderlease-node --patch-file manifests/fix-owner.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: leaderlease-node, namespace: leaderlease-system}
spec:
  template:
    spec:
      initContainers:
        - name: fix-owner
          image: leaderlease/agent:0.15.0
          imagePullPolicy: IfNotPresent
          command: [chown, "65532:65532", /var/lib/leaderlease]
          resources:
            limits: {memory: 512Mi}
            requests: {cpu: 100m, memory: 96Mi}
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [CHOWN]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: data, mountPath: /var/lib/leaderlease}
