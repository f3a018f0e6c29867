apiVersion: v2
name: leaderlease
description: Leader election and leases, decided by an embedded Paxos quorum, with the API server up or down
type: application
version: 0.15.0
appVersion: 0.15.0
kubeVersion: ">=1.29.0-0"
keywords: [leader-election, lease, paxos, distributed-lock, operator]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/category: database
  artifacthub.io/crds: |
    - {kind: LeaderLease, version: v1alpha1, name: leaderleases.leaderlease.dev, displayName: LeaderLease, description: A lease that one of its candidates holds at a time}
    - {kind: LeaderQuorum, version: v1alpha1, name: leaderquorums.leaderlease.dev, displayName: LeaderQuorum, description: The nodes that decide leases}
  artifacthub.io/crdsExamples: |
    - {apiVersion: leaderlease.dev/v1alpha1, kind: LeaderLease, metadata: {name: billing}, spec: {leaseDuration: 3s}}
