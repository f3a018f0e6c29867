"""What ``leaderlease declarations --apply`` reports if it fails before its first write, or halfway."""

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
@pytest.mark.parametrize(("step", "advice"), [("check", "Nothing"), ("write", "Part")])
async def test_failure_gains_advice_and_keeps_its_attributes(monkeypatch, error, step, advice):
    error.args = ("no",)

    async def fail(*_):
        raise error

    async def check(*_):
        return declarations.Write(Spec(3_000), None)

    attributes = dict(vars(error))
    monkeypatch.setattr(declarations, "_check", fail if step == "check" else check)
    monkeypatch.setattr(queries, "declare_by_hand", fail)
    with pytest.raises(type(error), match=rf"^no\. {advice} ") as raised:
        await declarations._apply(None, {"shop/a": declarations.Item(Spec(3_000), frozenset())})
    assert vars(raised.value) == attributes
