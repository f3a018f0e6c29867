"""Tests for reading text files with different encodings and line endings (``base/parsing/files.py``)."""

import codecs
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.parsing.files import TOKEN_BYTES_MAX, decode, read_text, read_token
from leaderlease.errors import ConfigError
from support.refusals import raises

SAVED = {
    "plain": lambda text: text.encode(),
    "with a BOM": lambda text: codecs.BOM_UTF8 + text.encode(),
    "written by PowerShell": lambda text: text.encode("utf-16"),
    "written by PowerShell, big-endian": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "without a BOM": lambda text: text.encode("utf-16-le"),
    "without a BOM, big-endian": lambda text: text.encode("utf-16-be"),
    "in UTF-32": lambda text: text.encode("utf-32"),
}
"""Maps each way of saving a file to a function that encodes text that way."""
TEXTS = st.text(st.characters(exclude_characters="\r\0", exclude_categories=["Cs"])).map("a".__add__)


@pytest.mark.parametrize("how", SAVED)
def test_decoded_text_is_independent_of_encoding_and_line_endings(how: str) -> None:
    """Byte order marks are stripped and line endings are normalized."""

    @given(TEXTS, st.sampled_from(["\n", "\r\n", "\r"]))
    def check(text: str, end: str) -> None:
        assert decode(SAVED[how](text.replace("\n", end)), "a file", 1 << 20) == text

    check()


@pytest.mark.parametrize("how", SAVED)
@pytest.mark.parametrize("text", ["", "a", "ab", "abc", "é", "Österreich"])
def test_text_may_be_tiny_or_begin_with_an_accent(how: str, text: str) -> None:
    assert decode(SAVED[how](text), "a file", 64) == text


@pytest.mark.parametrize("mark", [b"", codecs.BOM_UTF8])
def test_byte_order_mark_does_not_shift_the_line_of_an_error(mark: bytes) -> None:
    with raises(ConfigError, "line 3"):
        decode(mark + b"a\n\n\xfc", "a file", 64)


@given(st.binary(max_size=64))
def test_arbitrary_bytes_decode_or_raise_config_error(content: bytes) -> None:
    """No other exception may escape from ``decode``."""
    try:
        assert "\r" not in decode(content, "a file", 64)
    except ConfigError:
        assert content


def test_undecodable_oversized_or_missing_file_is_rejected(tmp_path: Path) -> None:
    """The file reader never guesses a code page, and stops reading a file that exceeds the size limit."""
    path = tmp_path / "node.toml"
    path.write_bytes("a = 1\nb = 'Zürich'\n".encode("latin-1"))
    with raises(ConfigError, f"--config {path}", "line 2", "UTF-8"):
        read_text(path, "--config", 1 << 20)
    with raises(ConfigError, f"--config {path}", "larger than 9 bytes"):
        read_text(path, "--config", 9)
    with raises(ConfigError, "--config", str(tmp_path / "none")):
        read_text(tmp_path / "none", "--config", 9)


@pytest.mark.parametrize("how", SAVED)
def test_token_is_independent_of_file_encoding(tmp_path: Path, how: str) -> None:
    """Whitespace and line endings around the token are stripped."""
    (tmp_path / "token").write_bytes(SAVED[how](" abc.def\r\n\n"))
    assert read_token(tmp_path / "token") == "abc.def"


@pytest.mark.parametrize(("content", "token"), [(b"", ""), (b"\n", ""), (b"a b\n", "a b"), (b"\xff", "\ufffd")])
def test_read_token_does_not_reject_an_empty_or_malformed_token(tmp_path: Path, content: bytes, token: str) -> None:
    """Only nodes validate tokens. A node without authentication accepts a sidecar whose token file is empty."""
    (tmp_path / "token").write_bytes(content)
    assert read_token(tmp_path / "token") == token


@pytest.mark.parametrize(
    "content", [b"-----BEGIN EC PRIVATE KEY-----\n", b"x" * (TOKEN_BYTES_MAX + 1)], ids=["key", "large"]
)
def test_token_file_is_rejected_if_it_is_too_large_or_contains_a_private_key(tmp_path: Path, content: bytes) -> None:
    """The file content is never sent to a node. Clients treat ``OSError`` as transient and retry."""
    (tmp_path / "token").write_bytes(content)
    with raises(OSError, "must contain a token"):
        read_token(tmp_path / "token")
