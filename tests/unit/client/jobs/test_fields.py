"""The fields in the name of a job."""

import inspect
from enum import Enum, IntEnum
from types import SimpleNamespace
from uuid import UUID

import pytest

from leaderlease import ConfigError
from leaderlease.base.parsing.names import stored_name
from leaderlease.client.jobs.fields import Template
from support.refusals import raises

ID = UUID(int=7)
Color = Enum("Color", {"RED": "red"}, type=str)
Size = IntEnum("Size", {"SMALL": 1})
Plain = Enum("Plain", {"ONE": "one"})


SIGNATURE = inspect.signature(lambda tenant=None, other=None: None)


def fill(key, *args, **kwargs):
    return Template(f"shop/jobs/{key}").fill(SIGNATURE, args, kwargs)


@pytest.mark.parametrize(
    ("key", "value", "filled"),
    [
        ("sync-{tenant}", "a", "sync-a"),
        ("sync-{tenant}", -7, "sync--7"),
        ("{tenant}", ID, str(ID)),
        ("{tenant}", Color.RED, "red"),
        ("{tenant}", Size.SMALL, "1"),
        ("{tenant.value}", Plain.ONE, "one"),
        ("{tenant.ids[1]}", SimpleNamespace(ids=[3, 4]), "4"),
        ("{tenant}", "../a b/{other}", "../a b/{other}"),
        ("{{tenant}}", "a", "{tenant}"),
    ],
)
def test_field_is_filled_with_the_plain_text_of_its_value(key, value, filled):
    assert fill(key, value).name == stored_name(f"shop/jobs/{filled}")


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("shop/{tenant}", "only in its key"),
        ("{tenant}/jobs/a", "only in its key"),
        ("shop/jobs/{tenant", "{{"),
        ("shop/jobs/tenant}", "{{"),
        ("shop/jobs/{literal}", "{{"),
        ('shop/jobs/{"a": 1}', "{{"),
        ("shop/jobs/{tenant:>4}", "format"),
        ("shop/jobs/{tenant!r}", "conversion"),
        ("shop/jobs/{}", "such as {tenant}"),
        ("shop/jobs/{0}", "such as {tenant}"),
        ("shop/jobs/{tenant.}", "such as {tenant}"),
        ("shop/jobs/{tenant}{other}", "between its fields"),
        ("shop/jobs/{tenants.id}", "parameter tenants"),
        ("Shop/jobs/{tenant}", "lower-case"),
        (None, "lease name"),
    ],
)
def test_bad_name_is_refused_at_the_decoration(name, words):
    with raises(ConfigError, words):
        Template(name).check_fields(SIGNATURE)


@pytest.mark.parametrize(
    ("value", "words"),
    [
        *[(value, type(value).__name__) for value in (True, None, 1.0, b"a", Plain.ONE)],
        pytest.param(object(), "object", id="object"),
        ("", "empty"),
        *[(value, "512 bytes") for value in ("a\n", "a ", "\ud800", "a" * 512)],
        pytest.param(10**5_000, "512 bytes", id="huge"),
    ],
    ids=ascii,
)
def test_bad_value_is_refused_with_its_field(value, words):
    with raises(ConfigError, "{tenant}", words):
        fill("sync-{tenant}", value)


def test_field_that_the_argument_lacks_is_refused():
    with raises(ConfigError, "{tenant.id}", "no value"):
        fill("{tenant.id}", "a")


def test_other_values_that_give_the_same_name_have_other_texts():
    first, second = fill("{tenant}-{other}", "a-b", "c"), fill("{tenant}-{other}", "a", other="b-c")
    assert (first.name, first.texts, second.texts) == (second.name, ("a-b", "c"), ("a", "b-c"))
