"""The dashboard's queries that have data only after a minute, a forbidden request or an alert."""

import asyncio
import contextlib
import json
import time
from pathlib import Path

import jwt
import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

import leaderlease
from support import panels
from support.certificates import issue_files
from support.dashboard import CHART_FILES
from support.processes import Quorum
from support.prometheus import Prometheus

ISSUER = "https://kubernetes.default.svc.cluster.local"
AUDIENCE = "leaderlease"
PATIENCE_S = 180
"""The timeout for clock rates, which take over a minute, and for the alert, which takes over 30 seconds."""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


async def _declare_as_a_pod(endpoints: list[str], cert: str, key: str, ca: str) -> None:
    """Send a request that only administrators may send, with the valid token of a pod."""
    signer = ec.generate_private_key(ec.SECP256R1())
    keys = {"keys": [{**json.loads(ECAlgorithm.to_jwk(signer.public_key())), "kid": "only"}]}
    async with leaderlease.connect(endpoints, tls=(cert, key, ca)) as administrator:
        await administrator.set_keys(ISSUER, AUDIENCE, json.dumps(keys).encode())
    now_s = int(time.time())
    about = {"namespace": "shop", "serviceaccount": {"name": "billing"}, "pod": {"name": "billing-0", "uid": "uid-0"}}
    claims = {"iss": ISSUER, "aud": [AUDIENCE], "iat": now_s, "nbf": now_s, "exp": now_s + 600, "kubernetes.io": about}
    token = jwt.encode(claims, signer, "ES256", headers={"kid": "only"})
    async with leaderlease.connect(endpoints, tls=(None, None, ca), token=token, pod_uid="uid-0") as pod:
        with pytest.raises(leaderlease.LeaseRefused):
            await pod.declare("shop/billing", duration="2s")


def test_panels_show_clock_rates_a_forbidden_request_and_an_alert(tmp_path: Path) -> None:
    cert, key, ca = map(str, issue_files(trustme.CA(), tmp_path))
    options = ("--tls-cert", cert, "--tls-key", key, "--tls-ca", ca, "--auth", "tokens")
    with Quorum(tmp_path / "quorum", 3, options=options) as quorum, contextlib.ExitStack() as stack:
        targets = {node.http_port: {"quorum": "default", "pod": node.name} for node in quorum.nodes}
        prometheus = Prometheus(tmp_path, {**targets}, CHART_FILES / "rules.yaml")
        stack.callback(prometheus.stop)

        def see(expression: str) -> None:
            prometheus.until(expression, lambda: prometheus.query(expression), PATIENCE_S)

        asyncio.run(_declare_as_a_pod(quorum.endpoints[:1], cert, key, ca))
        see("rate(leaderlease_requests_refused_total[1m])")
        see("count_over_time(leaderlease_clock_rate_error_ppm[1m]) >= 4")
        for node in quorum.nodes[1:]:
            node.kill()
        see('ALERTS{alertname="LeaderLeaseQuorumLost", alertstate="firing"}')
        assert panels.faults(prometheus, {"quorum": ["default"]}, panels.is_rare) == []
