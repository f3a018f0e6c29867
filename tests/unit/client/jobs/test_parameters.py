"""Which parameters and arguments the name of a job may omit."""

from functools import partial, wraps

import pytest

from leaderlease import ConfigError
from leaderlease.client.jobs.fields import Template
from leaderlease.client.jobs.parameters import Parameters
from support.refusals import raises

ARQ = {"redis": None, "job_id": "1", "job_try": 1, "enqueue_time": None, "score": 0}


class Shop:
    def sync(self): ...

    @staticmethod
    def of_arq(ctx): ...


def decorated(function, key="sync", *ignored):
    return Parameters(function, Template(f"shop/jobs/{key}"), ignored)


def with_dry_run(function):
    return wraps(function)(lambda is_dry=False: function())


@pytest.mark.parametrize(
    ("function", "key", "omitted"),
    [
        (lambda model: None, "sync", "model"),
        (lambda tenant="a": None, "sync", "tenant"),
        (lambda *, tenant: None, "sync", "tenant"),
        (lambda tenant, tenants: None, "{tenants}", "tenant"),
        (lambda ctx, tenant: None, "sync", "tenant"),
        (partial(lambda tenant: None, tenant="a"), "sync", "tenant"),
        (Shop.sync, "sync", "self"),
    ],
)
def test_parameter_without_a_field_is_refused_at_the_decoration_unless_it_is_ignored(function, key, omitted):
    with raises(ConfigError, f"shop/jobs/{key}", f"{{{omitted}}}", f'ignore=["{omitted}"]'):
        decorated(function, key)
    decorated(function, key, omitted)


@pytest.mark.parametrize("key", ["{tenant}", "{tenant.id}", "{tenant[id]}"])
def test_field_may_read_only_a_part_of_its_argument(key):
    decorated(lambda tenant: None, key).check_call((object(),), {})


@pytest.mark.parametrize(
    ("function", "key", "args", "kwargs", "field", "ignored"),
    [
        (lambda *more: None, "{more[0]}", (1, 2), {}, "more[1]", "more"),
        (lambda **more: None, "{more[a]}", (), {"a": 1, "b": 2}, "more[b]", "b"),
        (lambda **more: None, "sync", (), {"ctx": "a"}, "more[ctx]", "ctx"),
        (lambda ctx: None, "sync", ({"job_id": "1"},), {}, "ctx", "ctx"),
        (lambda self: None, "sync", (Shop(),), {}, "self", "self"),
        (lambda task: None, "sync", (print,), {}, "task", "task"),
        (dict, "sync", ([],), {}, "args[0]", "args"),
        (with_dry_run(lambda: None), "sync", (), {"is_dry": True}, "kwargs[is_dry]", "is_dry"),
    ],
)
def test_argument_without_a_field_is_refused_at_the_call_unless_it_is_ignored(
    function, key, args, kwargs, field, ignored
):
    parameters = decorated(function, key)
    with raises(ConfigError, f"{{{field}}}", f'ignore=["{ignored}"]'):
        parameters.check_call(args, kwargs)
    decorated(function, key, ignored).check_call(args, kwargs)


def test_all_further_keywords_can_be_ignored_at_once():
    decorated(lambda **more: None, "sync", "more").check_call((), {"a": 1})


@pytest.mark.parametrize(
    "function", [lambda ctx: None, lambda _ctx: None, lambda _: None, lambda *a: None, Shop.of_arq]
)
def test_context_of_arq_needs_no_field(function):
    decorated(function).check_call((ARQ,), {})


def test_ignored_name_that_is_no_parameter_is_refused():
    with raises(ConfigError, "ignore", "'tenat'", "tenant"):
        decorated(lambda tenant: None, "{tenant}", "tenat")


def test_argument_that_the_job_does_not_take_is_a_type_error():
    with pytest.raises(TypeError):
        decorated(lambda: None).check_call((1,), {})
