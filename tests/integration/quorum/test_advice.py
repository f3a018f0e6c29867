"""What the commands and the log advise after a power loss and beside a cloned host, with real nodes."""

import json
import shutil

import pytest

from leaderlease.node.storage.in_use_marker import NAME
from support.processes import Node, Quorum, succeed, type_in
from support.refusals import names
from support.waiting import until

TWO_NODES = "two nodes run as node-2"


def test_commands_say_to_wait_after_a_power_loss(own_quorum: Quorum) -> None:
    quorum, waiting = own_quorum, own_quorum.nodes[1:]
    quorum.options = ("--disk-timeout", "240s")
    quorum.start()
    for node in waiting:
        node.kill()
        mark = node.data / NAME
        mark.write_text(json.dumps({**json.loads(mark.read_text()), "kernel": "before the reboot"}))
        quorum.launch(node)
    until("both wait", lambda: type_in("leaderlease status", quorum.nodes).out.count("waiting 480.5 s") == 2)

    status = type_in("leaderlease status", quorum.nodes).out
    why = json.loads(type_in("leaderlease why shop/billing -o json", quorum.nodes).out)
    assert "--give-up" not in status
    for text in (status.splitlines()[-1], why["message"]):
        names(text, "node-1", "node-2", "waiting 480.5 s, until")
    for text in (status.splitlines()[-1], why["advice"]):
        names(text, "Wait, and restart no node")
    names(type_in(f"leaderlease quorum recover --give-up {quorum.cluster}", quorum.nodes).err, "needs no recovery")


@pytest.mark.parametrize(
    "has_own_address",
    [False, pytest.param(True, marks=pytest.mark.slow)],
    ids=["same settings", "own address in --peers"],
)
def test_cloned_host_is_named_and_the_advice_removes_it(own_quorum: Quorum, has_own_address: bool) -> None:
    """The clone looks like a restart, so it becomes the member. The original starts again as a learner."""
    quorum, original = own_quorum, own_quorum.nodes[2]
    quorum.options = ("--join", "--disk-timeout", "10s")
    quorum.start()
    clone = Node(quorum.folder / "clone", original.place)
    original.pause()
    shutil.copytree(original.data, clone.data)
    original.go_on()
    clone.name, clone.peers = original.name, [*quorum.nodes[:2], clone if has_own_address else original]
    quorum.launch(clone)
    try:
        until("the log names the cause", lambda: quorum.nodes[0].knows(TWO_NODES))
        until(
            "the learner has copied", lambda: "copied 100 %" in type_in("leaderlease quorum members", quorum.nodes).out
        )
        names(type_in("leaderlease why shop/billing", quorum.nodes).out, TWO_NODES, "cloned")
        status = succeed("leaderlease status", quorum.nodes).out
        assert status.count(TWO_NODES) == quorum.nodes[0].output.count(TWO_NODES) == 1
        (warning,) = (line for line in status.splitlines() if TWO_NODES in line)

        assert TWO_NODES not in succeed(warning.split("`")[1], quorum.nodes).err
        until("all work", lambda: "3 of 3 nodes work" in type_in("leaderlease status", quorum.nodes).out)
        assert TWO_NODES not in succeed("leaderlease status", quorum.nodes).out
    finally:
        clone.kill()
