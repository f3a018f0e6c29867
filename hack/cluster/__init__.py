"""A real Kubernetes cluster on one Linux machine, for tests that break it. It needs no Docker and no image registry.

Each node is a kubelet, a containerd and a kube-proxy with network and mount namespaces and a cgroup of its own.
So a node can lose power or be cut off. The control plane runs as plain processes beside the nodes.
"""
