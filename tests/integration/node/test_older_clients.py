"""A node warns of the clients below its own level, which the next release will refuse."""

import asyncio
import contextlib
import socket
import ssl
import time
from pathlib import Path

from integration.node.test_auth import Secured
from leaderlease.client.transport.standing import ask_standing
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.session import LEVEL, own_hello
from support.waiting import PATIENCE_S
from unit.node.engine.requests.test_auth import ISSUER, KEY, jwks, token

NAMES = ("`leaderlease quorum recover`\n", "a-pod", "a-pod", "b-pod", "c-pod")


async def test_warning_names_three_older_clients_as_plain_text_and_not_to_a_pod(tmp_path: Path) -> None:
    secured = Secured(tmp_path)
    context = ssl.create_default_context(cafile=secured.ca)
    context.load_cert_chain(secured.cert, secured.key)
    with secured.quorum as quorum, contextlib.ExitStack() as connections:
        node = quorum.nodes[0]

        def connect(name: str, level: int) -> None:
            plain = socket.create_connection(("127.0.0.1", node.client_port), PATIENCE_S)
            client = connections.enter_context(context.wrap_socket(plain, server_hostname="127.0.0.1"))
            client.sendall(CLIENT.encode([own_hello("client", name=name, level=level)]))
            assert client.recv(1)

        async with secured.admin() as admin:
            await admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
        await asyncio.to_thread(connect, "a-current-pod", LEVEL)
        for name in NAMES:
            await asyncio.to_thread(connect, name, LEVEL - 1)

        files = (str(secured.cert), str(secured.key), str(secured.ca))
        for_admin = await ask_standing(node.endpoint, timeout_s=PATIENCE_S, tls=files)
        for_pod = await ask_standing(
            node.endpoint, timeout_s=PATIENCE_S, tls=(None, None, str(secured.ca)), token=token(now_s=time.time())
        )
    [warning] = [one for one in for_admin.warnings if "a-pod" in one]
    assert "5 of its clients, such as %60leaderlease%20quorum%20recover%60" in warning
    assert ", a-pod, b-pod: " in warning
    assert [one for one in for_pod.warnings if "a-pod" in one] == []
    assert for_admin.reason == ""
