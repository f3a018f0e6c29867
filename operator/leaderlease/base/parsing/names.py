"""Parses and validates lease names, holder identities, terms, nonces and cluster UUIDs."""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final
from uuid import UUID

from leaderlease.base.bounds import NONCE_HEX, TERM_MAX
from leaderlease.base.parsing.values import (
    TEXT_CHARS_MAX,
    json_list,
    parse_digits,
    parse_text,
    plain_line,
    refuse,
    split_list,
    split_phrases,
)

NAME_CHARS_MAX: Final = 63
"""Maximum length of the namespace, and of the name, in ``namespace/name``."""
KEY_CHARS_MAX: Final = 128
"""Maximum length of a key as nodes store it."""
KEY_FORM: Final = f"1 to {KEY_CHARS_MAX} ASCII letters, digits, '.', '_', ':' and '-', beginning with a letter or digit"
TEXT_KEY_BYTES_MAX: Final = 512
"""Maximum length of a key as users give it."""
TEXT_KEY_FORM: Final = f"1 to {TEXT_KEY_BYTES_MAX} bytes of UTF-8, without control characters or outer white space"
NAMES_KEPT: Final = 1_024
"""Size of the cache of valid lease names. Clients and nodes validate the name in every request."""
IDENTITY_CHARS_MAX: Final = TEXT_CHARS_MAX
LABEL_FORM: Final = (
    f"at most {NAME_CHARS_MAX} lower-case letters, digits and '-', beginning and ending with a letter or digit"
)
OWN_NAMESPACE: Final = "./"
"""Stands for the user's own namespace at the beginning of a name. Nodes never see it."""
UUID_HINT: Final = "this command prints a new one: cat /proc/sys/kernel/random/uuid"

_NAME_FORM: Final = f"namespace/name, where each part has {LABEL_FORM} (for example shop/billing)"
_LABEL: Final = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\Z")
_KEY: Final = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._:-]{{0,{KEY_CHARS_MAX - 1}}}\Z")
_TEXT_KEY: Final = re.compile(r"(?!\s)[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+(?<!\s)\Z")
_NONCE: Final = re.compile(rf"[0-9a-f]{{{NONCE_HEX}}}\Z")


def is_label(name: str) -> bool:
    """Return whether ``name`` is an RFC 1123 label, as required for namespace, lease and quorum names."""
    return _LABEL.match(name) is not None


@lru_cache(maxsize=NAMES_KEPT)
def parse_name(name: str) -> tuple[str, str]:
    """Validate a stored ``namespace/name`` or ``namespace/name/part`` (P1), and return the namespace and the rest.

    Raises:
        ConfigError: The name has neither form. All parsers in this module raise this error type.
    """
    namespace, _, short = name.partition("/")
    label, slash, key = short.partition("/")
    if not _LABEL.match(namespace) or not _LABEL.match(label):
        refuse("lease name", name, _NAME_FORM)
    if slash and not _KEY.match(key):
        refuse("lease name", name, f"namespace/name, or namespace/name/key with a key of {KEY_FORM}")
    return namespace, short


def stored_name(name: str, *, may_be_relative: bool = False) -> str:
    """Validate a lease name whose key may be any text, and return the name under which nodes store it (P1).

    A key that nodes accept is unchanged, so the result is an alias of the same lock. Any other key becomes its readable
    beginning, ``-``, and the SHA-256 of its UTF-8 bytes.

    No result may ever change: two releases would grant the same key to two holders at once.

    With ``may_be_relative``, the name may begin with ``./``, and the result then does, too.
    """
    namespace, _, short = name.partition("/")
    label, slash, key = short.partition("/")
    is_relative = may_be_relative and name.startswith(OWN_NAMESPACE)
    if not (is_relative or _LABEL.match(namespace)) or not _LABEL.match(label):
        refuse("lease name", name, _NAME_FORM)
    if not slash or _KEY.match(key):
        return name
    if not _TEXT_KEY.match(key) or len(key.encode()) > TEXT_KEY_BYTES_MAX:
        refuse("lease name", name, f"namespace/name, or namespace/name/key with a key of {TEXT_KEY_FORM}")
    import hashlib  # It is large, and ``leaderlease run`` parses its options before it forks the watchdog.

    return f"{namespace}/{label}/{_readable(key) or 'key'}-{hashlib.sha256(key.encode()).hexdigest()}"


def in_namespace(name: str, namespace: str) -> str:
    """Return a name or prefix with ``namespace`` in place of its ``./``, if it has one."""
    return f"{namespace}/{name.removeprefix(OWN_NAMESPACE)}" if name.startswith(OWN_NAMESPACE) else name


def _readable(key: str) -> str:
    """Return as much of a key as fits before its hash, with ``_`` for each run of characters that nodes refuse."""
    return re.sub(r"[^A-Za-z0-9._:-]+", "_", key).lstrip("._:-")[:63]


def stored_prefix(prefix: str) -> str:
    """Return how the stored names of the keys that begin with ``prefix`` begin. Other names may begin so, too."""
    *parent, key = prefix.split("/", 2)
    return "/".join((*parent, _readable(key))) if len(parent) == 2 and not _KEY.match(key) else prefix


def parse_declarable_name(name: str, field: str = "lease name") -> tuple[str, str]:
    """Like :func:`parse_name`, where a key or shard is not allowed."""
    parent, part = split_part(stored_name(name))
    if part:
        refuse(field, name, f"namespace/name, without a key or shard (for example {parent})")
    return parse_name(name)


def split_part(name: str) -> tuple[str, str]:
    """Return the name whose declaration covers a stored name, and its part, which is empty outside a set."""
    parent, _, part = name.rpartition("/")
    return (parent, part) if "/" in parent else (name, "")


def parse_lease(text: str, namespace: str = "") -> str:
    """Return the stored name of a lease from user input.

    Args:
        namespace: The namespace of ``name`` and ``./name``; if empty, the name must include one.
    """
    name = text.strip()
    if namespace:
        name = in_namespace(name, namespace) if "/" in name else f"{namespace}/{name}"
    return stored_name(name)


def parse_leases(texts: Iterable[str], namespace: str = "") -> tuple[str, ...]:
    """Parse lease names into ``namespace/name`` form. Each input string may contain several names."""
    return tuple(parse_lease(name, namespace) for text in texts for name in split_list(text))


def parse_identity(value: object, field: str = "identity") -> str:
    """Validate and return a holder name, which must be 1 to 253 characters long with no control characters."""
    return parse_text(value, field, IDENTITY_CHARS_MAX, 1)


def plain_identity(value: object, field: str = "identity") -> str:
    """Normalize a holder's name so that nodes accept it, for example by removing a newline read from a file."""
    return parse_identity((plain_line(value) or value) if isinstance(value, str) else value, field)


def parse_identities(texts: Iterable[str], field: str = "identity") -> tuple[str, ...]:
    """Parse the identities that are allowed to hold a lease. Each input string has one of three forms:

    - a JSON list, whose items can contain any separator;
    - a single name containing ``=``, such as ``CN=billing,O=shop``, which is never split into parts;
    - a list as accepted by :func:`split_phrases`, which allows spaces within names.

    A string that contains no names is rejected, because an empty list would allow every client.
    """
    return tuple(dict.fromkeys(plain_identity(name, field) for text in texts for name in _identities(text, field)))


def _identities(text: str, field: str) -> list[str]:
    names = json_list(text)
    if names is None:
        names = [text.strip()] if "=" in text else split_phrases(text)
        if "=" in text and "\n" in names[0]:
            refuse(
                field,
                text,
                "a single line, because a value containing '=' is treated as one identity; specify the option once "
                "per identity",
            )
    if not names or not all(name.strip() for name in names):
        refuse(field, text, "one or more non-empty identities; omit the option to admit all candidates")
    return names


def parse_term(text: str, field: str = "term", least: int = 1) -> int:
    """Parse a term (fencing token) from decimal digits."""
    return parse_digits(text, field, TERM_MAX, least)


def parse_nonce(value: object, field: str = "nonce") -> str:
    """Validate and return a holder's nonce, which must consist of 32 lower-case hexadecimal digits."""
    if not isinstance(value, str) or not _NONCE.match(value):
        refuse(field, value, f"{NONCE_HEX} lower-case hexadecimal digits")
    return parse_text(value, field)


def parse_uuid(text: str, field: str) -> str:
    """Validate a UUID and return it in canonical form (lower case, with hyphens)."""
    try:
        return str(UUID(text.strip()))
    except ValueError:
        refuse(field, text, f"a UUID; {UUID_HINT}")
