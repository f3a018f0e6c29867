"""Errors about nodes behind forwarded ports name pods and causes, and never local ports."""

import logging

import pytest

from leaderlease.cli.plugin.connection import ForwardedConnection
from leaderlease.cli.plugin.forward import Forward
from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.errors import ConnectionFailed
from support.refusals import names

PODS = ("node-0", "node-1", "node-2")


def connection() -> ForwardedConnection:
    """Return a connection whose forwards have the ports 1000 to 1002, and were never started."""
    forwards = {pod: Forward(Kubectl(), namespace="system", pod=pod, port=7400, timeout_s=1) for pod in PODS}
    for port, forward in enumerate(forwards.values(), 1000):
        forward.address = f"127.0.0.1:{port}"
    return ForwardedConnection(PODS, None, 1, forwards=forwards)


def test_failure_of_the_forward_replaces_the_reason_that_the_sdk_guesses() -> None:
    made = connection()
    made.forwards["node-0"].give_up("the host is dead")
    error = made.failure(PODS[:2], {"127.0.0.1:1000": "it may require TLS", "127.0.0.1:1001": "it is waiting"})
    assert error.reasons == {"node-0": "the host is dead", "node-1": "it is waiting"}


def test_error_that_names_pods_keeps_its_causes() -> None:
    error = ConnectionFailed("no", {"127.0.0.1:1002": "no"}, "TokenRefused", {"127.0.0.1:1002": "TokenRefused"})
    with pytest.raises(ConnectionFailed) as raised, connection()._naming_pods(PODS):
        raise error
    assert (raised.value.cause, raised.value.causes) == ("TokenRefused", {"node-2": "TokenRefused"})


def test_warning_about_an_outage_names_pods() -> None:
    error = ConnectionFailed("could not connect to 127.0.0.1:1002", {"127.0.0.1:1002": "it is waiting"})
    record = logging.makeLogRecord({"msg": "%s (the client keeps trying)", "args": (error,)})
    assert connection().name_pods_in_log(record)
    names(record.getMessage(), "node-2: it is waiting")
    assert "127.0.0.1" not in record.getMessage()
