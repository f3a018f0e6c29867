"""``leaderlease run`` in a container without the capability KILL, judged by the log of its command."""

import json
from pathlib import Path

import pytest

from e2e.harness import kube
from e2e.harness.pod_logs import following
from e2e.harness.reigns import new_lines
from e2e.harness.work import Json, Work

pytestmark = pytest.mark.slow

COMMAND = """
import json, os, time
os.setuid(65534)
term = int(os.environ["LEASE_TERM"])
with open(f"/journal/{term}.jsonl", "a", buffering=1) as log:
    while True:
        at_ms = time.clock_gettime(time.CLOCK_BOOTTIME) * 1000
        print(json.dumps({"term": term, "uid": os.environ["POD_UID"], "at_ms": at_ms}), file=log)
        time.sleep(0.02)
"""
"""Changes its user, as the entrypoint of many images does, and then logs that it works."""
LINES_AFTER = 100
"""How many lines the next leader writes before the logs are compared."""


def _at_a_node(*arguments: str) -> str:
    return kube.kubectl("exec", kube.QUORUM, "-n", kube.NAMESPACE, "-c", "node", "--", "leaderlease", *arguments)


def test_command_that_changed_its_user_ends_before_the_next_leader_begins(space: str, tmp_path: Path) -> None:
    work = Work(space, tmp_path / "work")

    def logged() -> list[Json]:
        return sorted((json.loads(line) for _, line in new_lines(work.folder, {})), key=lambda line: line["at_ms"])

    def exit_codes() -> list[int]:
        statuses = (one for pod in work.pods() for one in pod["status"].get("containerStatuses", ()))
        states = (one[when] for one in statuses for when in ("state", "lastState"))
        return [state["terminated"]["exitCode"] for state in states if "terminated" in state]

    template = work.template(
        annotations={"sidecar": "false"},
        command=["leaderlease", "run", "--release-on-death", "--", "python3", "-c", COMMAND],
        readinessProbe=None,
        securityContext={"runAsUser": 0, "capabilities": {"drop": ["ALL"], "add": ["SETUID"]}},
    )
    with following(space) as pods:
        try:
            work.declare()
            work.apply(template)
            work.wait_ready(2)
            first = kube.until("a command works", logged)[-1]

            # The lease then expires, whether or not its holder has stopped.
            holder = json.loads(_at_a_node("get", f"{space}/app", "-o", "json"))["holder"]
            _at_a_node("release", f"{space}/app", "--nonce", holder["nonce"])
            kube.until(
                "the next leader works", lambda: sum(line["term"] > first["term"] for line in logged()) >= LINES_AFTER
            )
            terms = [line["term"] for line in logged()]
            assert terms == sorted(terms)
            assert set(kube.until("the container has ended", exit_codes, poll_s=0.5)) == {70}
        finally:
            print(pods.log())
