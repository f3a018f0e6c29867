"""Reads the objects for ``kubectl leaderlease adopt``, and words its steps. It changes nothing in the cluster."""

import contextlib
import json
import shlex
import time
from collections.abc import Iterator
from typing import Final

from leaderlease.base.parsing.values import printable_line, refuse
from leaderlease.cli.plugin.adoption import Adoption, NotAdoptable, WorkloadFacts, plan_adoption
from leaderlease.cli.plugin.advice import Adviser
from leaderlease.cli.plugin.kubectl import Forbidden, Kubectl
from leaderlease.cli.plugin.quorums import DEFAULT, LEASES, QUORUMS, choose_quorum
from leaderlease.cli.plugin.settings import Settings
from leaderlease.controller.kube.pods import pod_of
from leaderlease.controller.kube.quorum_status import Access, quorum_status
from leaderlease.controller.kube.resource import Json
from leaderlease.diagnosis.candidates import EXCLUDED_BY_DEFAULT
from leaderlease.errors import ConfigError

KINDS: Final = {
    spelling: f"{kind}s.apps"
    for kind, short in (("deployment", "deploy"), ("statefulset", "sts"), ("daemonset", "ds"))
    for spelling in (short, kind, f"{kind}s")
}
KUBERNETES_LEASES: Final = "leases.coordination.k8s.io"
SYSTEM: Final = "kube-system"


async def adopt_workload(settings: Settings, workload: str) -> tuple[Json, str]:
    """Return the LeaderLease for a workload, given as ``KIND/NAME``, and all steps as YAML comments.

    Raises:
        ConfigError: The workload's name or an option is invalid.
        KubectlError: An object of the workload's namespace cannot be read, or the quorum does not exist.
        NotAdoptable: The workload cannot move.
    """
    kind, _, name = workload.partition("/")
    resource = KINDS.get(kind.lower().removesuffix(".apps"))
    if resource is None or not name or "/" in name:
        refuse("workload", workload, "deploy/NAME, statefulset/NAME or daemonset/NAME")
    if settings.all_namespaces:
        raise ConfigError(f"-A cannot be used with the workload {workload}; use -n")
    kubectl, namespace = settings.kubectl, await settings.chosen_namespace()
    found = await _read(kubectl, await kubectl.json("get", f"--namespace={namespace}", "--", resource, name))
    quorum = settings.quorum or await choose_quorum(kubectl, namespace=namespace)
    access = None
    with contextlib.suppress(Forbidden):
        access = quorum_status(await kubectl.json("get", "--", QUORUMS, quorum)).access
    try:
        adoption = plan_adoption(found, quorum)
    except NotAdoptable as error:
        why = Adviser(kubectl, DEFAULT)(str(error))
        raise NotAdoptable(f"cannot adopt {found.target}: {why} (see `leaderlease help lease-endpoint`)") from None
    return adoption.leader_lease, comments(found, adoption, settings, access)


async def _read(kubectl: Kubectl, workload: Json) -> WorkloadFacts:
    namespace = workload["metadata"]["namespace"]

    async def listed(resource: str, where: str = f"--namespace={namespace}") -> list[Json]:
        return list((await kubectl.json("get", where, resource))["items"])

    now_ms = round(time.time() * 1_000)
    searched: tuple[str, ...] = ()
    try:
        leases = await listed(KUBERNETES_LEASES, "--all-namespaces")
    except Forbidden:
        leases, searched = await listed(KUBERNETES_LEASES), (namespace,)
        if namespace != SYSTEM:
            with contextlib.suppress(Forbidden):
                leases += await listed(KUBERNETES_LEASES, f"--namespace={SYSTEM}")
                searched += (SYSTEM,)
    all_pods = None
    with contextlib.suppress(Forbidden):
        # For a table, the API server sends neither spec nor status.
        table = await kubectl.run("get", "--all-namespaces", "--no-headers", "pods")
        all_pods = {(cells[0], cells[1]) for row in table.decode().splitlines() if len(cells := row.split()) > 1}
    return WorkloadFacts(
        workload=workload,
        pods=[pod_of(one) for one in await listed("pods")],
        leader_leases=await listed(LEASES),
        all_pods=all_pods,
        leases=leases,
        searched=searched,
        now_ms=now_ms,
    )


def manifest(body: Json) -> str:
    """Return an object as YAML with JSON values. PyYAML leaves ``y`` and ``1e3`` unquoted, which kubectl converts."""
    lines = [f"apiVersion: {body['apiVersion']}", f"kind: {body['kind']}"]
    for part in ("metadata", "spec"):
        lines += [f"{part}:", *(f"  {key}: {json.dumps(one, ensure_ascii=False)}" for key, one in body[part].items())]
    return "\n".join(lines)


def comments(found: WorkloadFacts, adoption: Adoption, settings: Settings, access: Access | None) -> str:
    """Return the finding and the numbered steps. ``access`` is ``status.access`` of the quorum, if known."""
    lines = [
        f"{found.target} holds the Lease {adoption.leader_lease['spec']['replaces']} as {json.dumps(adoption.holder)}.",
        "First check its election library and timers against `leaderlease help lease-endpoint`.",
        "Never move a controller that the quorum needs for hosts, disks, network or certificates.",
        "To stop the writes of a deposed leader, also add the annotation leaderlease.dev/gate-writes: all.",
        "A program that writes before it leads needs exceptions: see `leaderlease help write-gate`.",
        *(f"Note: {note}." for note in adoption.notes),
    ]
    for number, (text, *commands) in enumerate(_steps(found, adoption, settings, access), 1):
        first, *more = text.splitlines()
        lines += ["", f"{number}. {first}", *(f"   {one}" for one in more), *(f"     {one}" for one in commands)]
    return "\n".join(f"# {printable_line(line)}".rstrip() for line in lines)


def _steps(
    found: WorkloadFacts, adoption: Adoption, settings: Settings, access: Access | None
) -> Iterator[tuple[str, ...]]:
    """Yield the text of each step, followed by its commands."""

    def kubectl(*words: str) -> str:
        return shlex.join(("kubectl", *words, "-n", found.namespace, *settings.kubectl.flags))

    name, lease = adoption.leader_lease["metadata"]["name"], adoption.leader_lease["spec"]["replaces"]
    if found.namespace in EXCLUDED_BY_DEFAULT:
        yield (
            f"An administrator makes the chart's value webhook.namespaceSelector admit {found.namespace}, which the\n"
            "default does not. This admits all namespaces, and pods still need the label:\n"
            "{matchExpressions: [{key: kubernetes.io/metadata.name, operator: Exists}]}",
        )
    if not lease.startswith(f"{found.namespace}/"):
        yield (
            "An administrator adds this pair to the chart's value leaseEndpoint.allow, and keeps the other entries.\n"
            "charts/leaderlease stands for the chart in its installed version:",
            _allow_command({"leaderLease": f"{found.namespace}/{name}", "lease": lease}, settings, access),
        )
    quorum = [f"--quorum={settings.quorum}"] if settings.quorum else []
    yield (
        "Apply the LeaderLease. This changes nothing for the controller yet:",
        f"{kubectl('leaderlease', 'adopt', found.target, *quorum)} | {kubectl('apply', '-f', '-')}",
        kubectl("wait", f"leaderlease/{name}", "--for=condition=Ready", "--timeout=2m"),
    )
    yield (
        "Add the label and the annotation to the pod template. If Helm or Git manages it, add them there:",
        kubectl("patch", found.target, "-p", json.dumps({"spec": {"template": {"metadata": adoption.patch}}})),
    )
    strategy = found.workload["spec"].get("updateStrategy", {})
    if found.workload["spec"].get("paused"):
        yield "Resume the paused rollout:", kubectl("rollout", "resume", found.target)
    elif strategy.get("type") == "OnDelete":
        yield ("Delete its pods one at a time, because the strategy OnDelete replaces none.",)
    elif strategy.get("rollingUpdate", {}).get("partition"):
        yield ("Lower updateStrategy.rollingUpdate.partition to 0, so that all pods are replaced.",)
    yield (
        "Wait until the quorum has elected a pod:",
        kubectl("wait", f"leaderlease/{name}", "--for=condition=LeaderElected", "--timeout=5m"),
    )


def _allow_command(pair: Json, settings: Settings, access: Access | None) -> str:
    """Return the command that allows a pair. It reads the list when it runs, because Helm replaces a list whole."""
    labels = dict(one.partition("=")[::2] for one in access.pod_selector.split(",")) if access else {}
    release = labels.get("app.kubernetes.io/instance", "leaderlease")
    cluster = {"kubeconfig": settings.kubeconfig, "kube-context": settings.context}
    where = ["-n", access.namespace if access else "leaderlease-system"]
    where += [f"--{flag}={value}" for flag, value in cluster.items() if value]
    commands = (
        ("helm", "get", "values", release, *where, "--all", "-o", "json"),
        ("jq", f"{{leaseEndpoint}} | .leaseEndpoint.allow |= (. + [{json.dumps(pair)}] | unique)"),
        ("helm", "upgrade", release, "charts/leaderlease", *where, "--reuse-values", "--wait", "-f", "-"),
    )
    return " | ".join(map(shlex.join, commands))
