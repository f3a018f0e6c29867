"""A namespace with a quota, and one restored from a backup."""

import json

import pytest

from e2e.harness import kube
from e2e.harness.work import SERVICE, Caller, Work
from support.tenant import write_failure

pytestmark = pytest.mark.slow

BACKED_UP = "configmaps,serviceaccounts,services,deployments,endpointslices,leaderleases,leases"


def test_exhausted_service_quota_is_reported_without_blocking_election(work: Work) -> None:
    """Once the quota is removed, the operator creates the Service and requests reach the leader."""
    kube.apply(work.body("v1", "ResourceQuota", spec={"hard": {"services": "0"}}))
    work.declare(leaderService=SERVICE)
    job = work.start(work.template(), replicas=1)
    kube.until("the status names the leader", lambda: work.status().get("holder", {}).get("podName") == job.pod)
    kube.until("and quotes the refusal", lambda: "exceeded quota" in write_failure({"status": work.status()}))
    assert not kube.says_ready(work.status())
    assert kube.get("pod", job.pod, "-n", work.space)["metadata"]["labels"]["leaderlease.dev/role"] == "leader"
    work.kubectl("delete", "resourcequota", "app")
    assert Caller(work.space, work.folder).wait_steady() == job.pod
    kube.until("it is ready", lambda: kube.says_ready(work.status()))


def test_lease_and_service_work_after_namespace_is_restored_from_backup(work: Work) -> None:
    """The backup has no owner references or status, and its EndpointSlice points to a deleted pod."""
    work.declare(leaderService=SERVICE)
    job = work.start(work.template(), replicas=1)
    kube.until("it is ready", lambda: kube.says_ready(work.status()))
    backup = []
    for one in kube.get(BACKED_UP, "-n", work.space):
        one["metadata"] = {k: v for k, v in one["metadata"].items() if k in ("name", "labels", "annotations")}
        one.pop("status", None)
        for key in ("clusterIP", "clusterIPs"):
            one.get("spec", {}).pop(key, None)
        if one["metadata"]["name"] not in ("kube-root-ca.crt", "default"):
            backup.append(one)
    namespace = {"name": work.space, "labels": kube.get("namespace", work.space)["metadata"]["labels"]}
    kube.kubectl("delete", "namespace", work.space)
    kube.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": namespace})
    backup.sort(key=lambda one: one["kind"] == "LeaderLease")  # as Velero does: custom resources come last
    restored = json.dumps({"apiVersion": "v1", "kind": "List", "items": backup})
    kube.kubectl("create", "-n", work.space, "-f", "-", stdin=restored)
    after = work.next_job(after=job)
    assert Caller(work.space, work.folder).wait_steady() == after.pod
    kube.until("it is ready", lambda: kube.says_ready(work.status()))
    assert kube.get("lease", "app", "-n", work.space)["spec"]["holderIdentity"] == after.pod
