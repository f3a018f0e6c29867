"""The operator sends the API server's token signing keys to the nodes, and reports failures on the LeaderQuorum."""

import shutil
from pathlib import Path

import pytest

from support.apiproxy import ApiProxy
from support.apiserver import ApiServer
from support.mirror import GROUP, serving, start
from support.operators import Replica, condition
from support.processes import Quorum
from support.waiting import until

QUORUM = "keys"
RECEIVED = "received the token signing keys"

pytestmark = pytest.mark.timeout(300)


def test_operator_resends_token_verification_keys_when_the_quorum_is_recreated(api: ApiServer, tmp_path: Path) -> None:
    def stale() -> tuple[str, str]:
        return condition(api.get(f"{GROUP}/leaderquorums/{QUORUM}"), "TokenKeysStale")

    replicas: list[Replica] = []
    proxy = ApiProxy(api, tmp_path / "proxy", "keys")
    refusal = proxy.refuse(1_000, 403, lambda method, path: path.startswith("/openid/"))
    with serving(Quorum(tmp_path / "quorum", 1, auto_declare=False), api, QUORUM) as nodes:
        try:
            replica = start(api, replicas, tmp_path, quorum=QUORUM, kubeconfig=proxy.kubeconfig)
            until("the condition appears", lambda: stale() == ("True", "Unreadable"))
            events = api.get("/apis/events.k8s.io/v1/namespaces/default/events")["items"]
            assert [one["reason"] for one in events if one["regarding"]["name"] == QUORUM].count("TokenKeysStale") == 1
            refusal.left = 0
            until("the condition disappears", lambda: stale() == ("", ""))
            assert replica.tail(1_000).count(RECEIVED) == 1
            nodes.stop()
            shutil.rmtree(nodes.nodes[0].data)
            nodes.start()
            until("the new quorum has the keys", lambda: replica.tail(1_000).count(RECEIVED) == 2)
        finally:
            for one in replicas:
                one.stop()
            proxy.stop()
