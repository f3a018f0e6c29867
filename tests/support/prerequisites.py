"""What a test needs from the machine."""

import pytest


def require(condition: object, lack: str) -> None:
    """Fail the calling test or fixture unless ``condition`` is true. A skipped test would pass without a check.

    Args:
        condition: Whether this machine has what the test needs.
        lack: What is missing otherwise, such as "not root" or "no iptables".
    """
    if not condition:
        pytest.fail(f"this machine cannot run the test: {lack} (see docs/internals/testing.md)", False)
