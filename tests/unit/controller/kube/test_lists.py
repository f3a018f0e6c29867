"""How the operator reports unreadable or unwatched namespaces, and handles objects that it cannot cache."""

from typing import Any, cast

from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.lists import NAMES_MAX, Lists, unreadable_condition
from leaderlease.controller.kube.queue import Queue
from leaderlease.controller.kube.resource import POD
from leaderlease.controller.kube.settings import Settings
from support.controller import Listener, empty_cache

EVENT_NOTE_BYTES_MAX = 1024


def lists_of(cache: Cache, *namespaces: str) -> Lists:
    settings = Settings(quorums={}, namespace="system", lease_quorum="q", identity="a", watch_namespaces=namespaces)
    return Lists(settings, cast(Any, None), cache, Queue(), Listener())


def test_no_condition_is_set_when_all_namespaces_are_readable() -> None:
    assert unreadable_condition({}) is None


def test_message_about_many_unreadable_namespaces_fits_in_an_event() -> None:
    found = unreadable_condition({f"{number:063}": "x" * 5_000 for number in range(100)})
    assert found is not None
    assert f"and {100 - NAMES_MAX} more" in found.message
    assert len(found.message) <= EVENT_NOTE_BYTES_MAX


def test_namespace_is_reported_as_unwatched_only_if_it_is_not_in_the_watch_list() -> None:
    assert "does not watch namespace other" in lists_of(empty_cache(), "shop").why_unserved("other")
    assert lists_of(empty_cache(), "shop").why_unserved("shop") == ""
    assert lists_of(empty_cache()).why_unserved("other") == ""


def test_malformed_pod_does_not_prevent_caching_other_pods() -> None:
    def pod(name: str, **status: Any) -> dict[str, Any]:
        return {"metadata": {"namespace": "shop", "name": name, "uid": name, "resourceVersion": "1"}, "status": status}

    cache = empty_cache()
    cache.put(POD, pod("deleted"))
    lists_of(cache).store(POD, [pod("first"), pod("odd", conditions=[{}]), pod("last")], 2, "")
    assert [one.name for one in cache.all_pods()] == ["first", "last"]
