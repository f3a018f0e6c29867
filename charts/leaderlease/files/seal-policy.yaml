# The admission policies for spec.replaces of a LeaderLease, and for singletons. They need Kubernetes 1.30, and serve all installations of a cluster.
# The chart's copy is rendered from this file. Without the chart: kubectl apply -f manifests/seal-policy.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sealed-leases.leaderlease.dev
spec:
  failurePolicy: Fail
  matchConstraints:
    # This selects a request if the old or the new object has the label. No other Lease is affected, also not by a failure.
    objectSelector:
      matchExpressions:
        - {key: leaderlease.dev/sealed, operator: Exists}
    resourceRules:
      - {apiGroups: [coordination.k8s.io], apiVersions: [v1], resources: [leases], operations: [CREATE, UPDATE], scope: Namespaced}
  matchConditions:
    # A label that is set by mistake must not stop the heartbeats of a host.
    - name: is-not-a-heartbeat
      expression: request.namespace != 'kube-node-lease'
  variables:
    - name: hasHolder
      expression: object.?spec.?holderIdentity.orValue('') != ''
    # A Lease can have got a holder while this policy was missing. Its label must still be removable.
    - name: onlyUnseals
      expression: >-
        oldObject != null && !object.metadata.?labels[?'leaderlease.dev/sealed'].hasValue() && object.?spec == oldObject.?spec
    - name: sealedBy
      expression: >-
        (oldObject != null ? oldObject : object).metadata.?annotations[?'leaderlease.dev/sealed-by'].orValue('(unknown)')
  validations:
    - expression: '!variables.hasHolder || variables.onlyUnseals'
      reason: Forbidden
      message: >-
        this Lease is sealed, because a LeaderLease replaces it. To elect here again, stop all pods with a Lease endpoint,
        then remove the label leaderlease.dev/sealed
      messageExpression: >-
        'this Lease is sealed, because LeaderLease ' + variables.sealedBy + ' replaces it: only pods with a Lease endpoint can lead. ' +
        'To elect here again, stop all pods with the annotation leaderlease.dev/lease-endpoint. The operator then removes the seal. ' +
        'Without an operator, stop these pods and then run: kubectl label lease -n ' + request.namespace + ' ' + object.metadata.name + ' leaderlease.dev/sealed-'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sealed-leases.leaderlease.dev
spec:
  policyName: sealed-leases.leaderlease.dev
  validationActions: [Deny]
---
# Says why a deletion waits. Unlike a webhook, it still answers after the operator was uninstalled. It never denies a request.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: deletions.leaderlease.dev
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - {apiGroups: [leaderlease.dev], apiVersions: ['*'], resources: [leaderleases], operations: [DELETE]}
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: [v1]
        resources: [customresourcedefinitions]
        resourceNames: [leaderleases.leaderlease.dev]
        operations: [DELETE]
  validations:
    - expression: >-
        request.resource.resource != 'leaderleases' || !oldObject.?spec.?replaces.hasValue() || !has(oldObject.metadata.finalizers)
      message: >-
        the deletion waits until no pod has a Lease endpoint for this LeaderLease, and the operator has removed the seal. Without an operator,
        stop these pods, remove the label leaderlease.dev/sealed from the Lease in spec.replaces, and then remove the finalizer
    - expression: request.resource.resource == 'leaderleases'
      message: >-
        if a LeaderLease has spec.replaces, the deletion waits for its finalizer. Without an operator, stop its pods,
        remove the label leaderlease.dev/sealed from the Lease that it replaces, and then remove the finalizer
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: deletions.leaderlease.dev
spec:
  policyName: deletions.leaderlease.dev
  validationActions: [Warn]
---
# Without the webhook, as after an uninstallation or a rollback, the label alone would let every pod run the program.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: singletons.leaderlease.dev
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchExpressions:
        - {key: leaderlease.dev/singleton, operator: Exists}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
  validations:
    - expression: object.spec.containers.exists(c, c.?command[?0].orValue('') in ['/leaderlease/run', '/leaderlease/ld.so'])
      reason: Forbidden
      message: >-
        this pod has the label leaderlease.dev/singleton, but no webhook has wrapped its program, so it would work beside
        the others. Install LeaderLease with its webhook. For a release that does not know this label, begin the command with
        /leaderlease/run, and add the label leaderlease.dev/inject with the same value. Without LeaderLease, scale to 0,
        remove the label, and use one replica
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: singletons.leaderlease.dev
spec:
  policyName: singletons.leaderlease.dev
  validationActions: [Deny]
