"""Files as people, editors and Windows save them (``parsing/files.py``)."""

import codecs
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.errors import ConfigError
from leaderlease.parsing.files import TOKEN_BYTES_MAX, decode, read_text, read_token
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
"""How a text is saved -> what is in the file."""
TEXTS = st.text(st.characters(exclude_characters="\r\0", exclude_categories=["Cs"])).map("a".__add__)


@pytest.mark.parametrize("how", SAVED)
def test_a_text_is_the_same_however_it_was_saved(how: str) -> None:
    """Rule 1: marks, encodings and line ends are none of its content."""

    @given(TEXTS, st.sampled_from(["\n", "\r\n", "\r"]))
    def check(text: str, end: str) -> None:
        assert decode(SAVED[how](text.replace("\n", end)), "a file", 1 << 20) == text

    check()


@given(st.binary(max_size=64))
def test_any_bytes_are_a_text_or_are_refused(content: bytes) -> None:
    """Rule 2: nothing else comes out."""
    try:
        assert "\r" not in decode(content, "a file", 64)
    except ConfigError:
        assert content


def test_what_is_no_text_is_refused_by_its_line(tmp_path: Path) -> None:
    """A code page is never guessed; a file that is too large is not read to its end."""
    path = tmp_path / "node.toml"
    path.write_bytes("a = 1\nb = 'Zürich'\n".encode("latin-1"))
    with raises(ConfigError, f"--config {path}", "line 2", "UTF-8"):
        read_text(path, "--config", 1 << 20)
    with raises(ConfigError, f"--config {path}", "larger than 9 bytes"):
        read_text(path, "--config", 9)
    with raises(ConfigError, "--config", str(tmp_path / "none")):
        read_text(tmp_path / "none", "--config", 9)


@pytest.mark.parametrize("how", SAVED)
def test_a_token_is_the_same_however_it_was_saved(tmp_path: Path, how: str) -> None:
    """Line ends and blanks around it are none of it."""
    (tmp_path / "token").write_bytes(SAVED[how](" abc.def\r\n\n"))
    assert read_token(tmp_path / "token") == "abc.def"


@pytest.mark.parametrize(("content", "token"), [(b"", ""), (b"\n", ""), (b"a b\n", "a b"), (b"\xff", "\ufffd")])
def test_the_content_of_a_token_file_is_left_to_the_node(tmp_path: Path, content: bytes, token: str) -> None:
    """A node without authentication admits a sidecar whose file is empty."""
    (tmp_path / "token").write_bytes(content)
    assert read_token(tmp_path / "token") == token


@pytest.mark.parametrize(
    "content", [b"-----BEGIN EC PRIVATE KEY-----\n", b"x" * (TOKEN_BYTES_MAX + 1)], ids=["key", "large"]
)
def test_what_is_no_token_is_passing_trouble(tmp_path: Path, content: bytes) -> None:
    """It is not sent, and a client tries again."""
    (tmp_path / "token").write_bytes(content)
    with raises(OSError, "must contain a token"):
        read_token(tmp_path / "token")
