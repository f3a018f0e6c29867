"""What ``leaderlease declarations --apply`` reports if it fails halfway."""

import pytest

from leaderlease.cli import declarations
from leaderlease.client import queries
from leaderlease.errors import ConnectionFailed, LeaseRefused
from leaderlease.wire.spec import Spec


@pytest.mark.parametrize(
    "error",
    [
        LeaseRefused("no", cause="NotAdmitted", field="keys"),
        ConnectionFailed("no", {"a:1": "refused"}, "TokenRefused", {"a:1": "TokenRefused"}),
    ],
)
async def test_failure_gains_advice_and_keeps_its_attributes(monkeypatch, error):
    async def fail(*_):
        raise error

    attributes = dict(vars(error))
    monkeypatch.setattr(queries, "declare_by_hand", fail)
    with pytest.raises(type(error), match=r"^no\. \w") as raised:
        await declarations._apply(None, {"shop/a": Spec(3_000)})
    assert vars(raised.value) == attributes
