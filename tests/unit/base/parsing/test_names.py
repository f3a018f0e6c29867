"""Tests for parsing lease names, identities, terms and cluster IDs (``base/parsing/names.py``)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.parsing.names import (
    parse_identities,
    parse_identity,
    parse_lease,
    parse_leases,
    parse_name,
    parse_nonce,
    parse_term,
    parse_uuid,
    stored_name,
    stored_prefix,
)
from leaderlease.errors import ConfigError
from support.keys import BAD_KEYS
from support.refusals import raises

LABELS = st.from_regex(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", fullmatch=True)
TEXT_KEYS = st.text(st.characters(exclude_categories=["Cc", "Cs"]), max_size=100).map(str.strip).filter(bool)


@pytest.mark.parametrize("name", ["a/b", "shop/billing", "0/9", f"{'a' * 63}/{'b' * 63}", "a-b/c--d"])
def test_valid_lease_name_is_split_into_namespace_and_name(name: str) -> None:
    assert parse_name(name) == tuple(name.split("/"))


@pytest.mark.parametrize(
    "name",
    ["", "/", "a", "a/", "/b", "a//c", "A/b", "a/B", "-a/b", "a/b-", "a_b/c", "a/b_c", f"{'a' * 64}/b",
     f"a/{'b' * 64}", "a/b\n", "a\n/b", "ä/b", "a/b.c", " a/b"],
)  # fmt: skip
def test_error_for_invalid_lease_name_shows_the_expected_format_and_an_example(name: str) -> None:
    with raises(ConfigError, repr(name), "namespace/name", "63", "shop/billing"):
        parse_name(name)


@pytest.mark.parametrize("key", ["0", "Report_4.2:a-", "k" * 128])
def test_p1_name_of_a_part_may_end_in_a_key(key: str) -> None:
    assert parse_name(f"shop/jobs/{key}") == ("shop", f"jobs/{key}")


@pytest.mark.parametrize("key", ["", "-a", "..", "a/b", "a b", "a\n", "ä", "k" * 129])
def test_p1_error_for_an_invalid_stored_key_shows_what_is_allowed(key: str) -> None:
    with raises(ConfigError, "namespace/name/key", "128"):
        parse_name(f"shop/jobs/{key}")


@given(TEXT_KEYS)
def test_p1_any_text_has_a_stored_name_that_is_its_own_alias(key: str) -> None:
    name = stored_name(f"shop/jobs/{key}")
    assert "/".join(parse_name(name)) == stored_name(name) == name


@given(TEXT_KEYS, TEXT_KEYS)
def test_p1_keys_with_the_same_readable_beginning_are_different_locks(one: str, other: str) -> None:
    names = {stored_name(f"shop/jobs/{'a' * 63}@{key}") for key in (one, other)}
    assert len(names) == len({one, other})


@given(TEXT_KEYS, st.integers(0, 100))
def test_stored_prefix_matches_every_key_that_begins_with_the_text(key: str, length: int) -> None:
    name = stored_name(f"shop/jobs/{key}")
    assert name.startswith(stored_prefix(f"shop/jobs/{key[: min(length, 63)]}"))


@pytest.mark.parametrize("prefix", ["", "sh", "shop/", "shop/jobs/", "shop/jobs/report-", "a b/c d"])
def test_prefix_that_can_match_or_has_no_key_is_unchanged(prefix: str) -> None:
    assert stored_prefix(prefix) == prefix


@pytest.mark.parametrize("key", [*BAD_KEYS, "a ", "a\n", "a\u00a0", "\u3000a", "a\x00b", "a\x7fb", "a\x9fb"], ids=ascii)
def test_p1_error_for_invalid_text_shows_what_is_allowed(key: str) -> None:
    with raises(ConfigError, "lease name", "shop/jobs/", "512 bytes"):
        stored_name(f"shop/jobs/{key}")


@given(st.lists(st.tuples(LABELS, LABELS), max_size=4), st.sampled_from([",", " ", "\n", "; "]))
def test_lease_list_accepts_various_separators_and_default_namespace(
    pairs: list[tuple[str, str]], between: str
) -> None:
    names = tuple("/".join(pair) for pair in pairs)
    assert parse_leases([between.join(names)]) == parse_leases(names) == names
    assert parse_leases([between.join(short for _, short in pairs)], "shop") == tuple(f"shop/{s}" for _, s in pairs)


def test_lease_name_requires_namespace_unless_default_is_given() -> None:
    assert parse_lease(" shop/billing\r\n") == parse_lease("billing", "shop") == "shop/billing"
    with raises(ConfigError, "'billing'", "namespace/name"):
        parse_lease("billing")


@given(st.text())
def test_parse_name_never_normalizes_its_input(text: str) -> None:
    """Nodes store lease names verbatim, so a name must be either accepted unchanged or rejected."""
    try:
        assert "/".join(parse_name(text)) == text
    except ConfigError:
        assert parse_name("shop/billing")


def test_identities_are_split_deduplicated_and_validated() -> None:
    """An identity may contain spaces, so a space is not a separator."""
    assert parse_identities(["a,b", "web 1; c", "a\r\nd"]) == ("a", "b", "web 1", "c", "d")
    for text in ("", "x" * 254, "a\x1b]0;b", "\udcff"):
        with raises(ConfigError, "--identity: "):
            parse_identity(text, "--identity")


@pytest.mark.parametrize("text", ["0", "-1", "", "7.0", "seven", str(2**53), "9" * 30])
def test_invalid_term_is_rejected(text: str) -> None:
    """A term is a positive integer that JSON can represent exactly."""
    assert parse_term(" 7\n") == 7
    with raises(ConfigError, "term: ", repr(text), str(2**53 - 1)):
        parse_term(text)


def test_uuid_is_normalized_but_nonce_requires_exact_format() -> None:
    uuid = "6f1c1a52-6a3c-4b0f-8a0b-2f0c7d9e1a11"
    assert {parse_uuid(one, "--cluster") for one in (uuid, uuid.upper(), f"{{{uuid}}}\n")} == {uuid}
    with raises(ConfigError, "--cluster: ", "'x'", "random/uuid"):
        parse_uuid("x", "--cluster")
    assert parse_nonce("0" * 32) == "0" * 32
    for wrong in ("0" * 31, "0" * 32 + "\n", "A" * 32, 0, None):
        with raises(ConfigError, "nonce: ", "32"):
            parse_nonce(wrong)
