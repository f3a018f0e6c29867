"""Tests that errors, log lines and chained exceptions never leak tokens, keys or passwords."""

import base64
import logging
import pickle
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease.base.parsing.files import read_text, read_token
from leaderlease.cli import log_to_stderr, main
from leaderlease.cli.connection import Connection
from leaderlease.errors import ConfigError, conceal
from leaderlease.wire.session import own_hello
from support.refusals import raises

SECRET = "s3cr3tVALUE"
JWT = f"eyJhbGciOiJSUzI1NiJ9.{SECRET}.{SECRET}"
LONG_JWT = f"eyJhbGciOiJSUzI1NiJ9.{SECRET * 60}.{SECRET}"
PEM = f"-----BEGIN EC PRIVATE KEY-----\n{SECRET}/{SECRET}\n-----END EC PRIVATE KEY-----\n"
PEM_OF_A_SECRET = base64.b64encode(PEM.encode()).decode() + SECRET
"""A key as ``kubectl get secret`` prints it."""
IN_PLACE_OF_A_PATH = [SECRET, f"/{SECRET}", f"a/{SECRET}==", f"Bearer {SECRET}", JWT, LONG_JWT, PEM, PEM_OF_A_SECRET]
URLS = [
    f"http://user:{SECRET}@127.0.0.1:9/",
    f"user:{SECRET}@127.0.0.1:9",
    f"{SECRET}@127.0.0.1:9",
    f"tcp://user:{SECRET},x {SECRET}'/@127.0.0.1:9",
    f"https://127.0.0.1:9/?t={SECRET}",
    JWT,
]


def everything_in(error: BaseException | None) -> str:
    """Return all text that a traceback or error tracker could show for an error, including suppressed causes."""
    if error is None:
        return ""
    return f"{error} {error!r} {vars(error)} {everything_in(error.__cause__)} {everything_in(error.__context__)}"


@pytest.mark.parametrize(
    "arguments",
    [
        *({"token": token} for token in (SECRET.encode(), [SECRET], {"token": SECRET}, Path(SECRET))),
        *({"token": token} for token in (SECRET * 100_000, f"{SECRET}\udcff")),
        *({"tls": tls} for tls in (SECRET, ("c", "k", "ca", SECRET), {"key": SECRET}, ("c", SECRET.encode(), "ca"))),
        *({"tls": (None, None, text)} for text in (SECRET, JWT, PEM, f"{SECRET}\0")),
        *({"endpoints": url} for url in (*URLS, LONG_JWT)),
        *({"endpoints": [url]} for url in URLS),
        *({"endpoints": value} for value in (URLS[1].encode(), [URLS[1].encode()], URLS[1] + "x" * 2_000_000)),
        {"timeout": LONG_JWT},
        {"priority": [LONG_JWT.encode()]},
    ],
    ids=lambda arguments: next(iter(arguments)),
)
def test_error_for_invalid_connect_argument_does_not_leak_secret(arguments: dict[str, Any]) -> None:
    with raises(ConfigError, next(iter(arguments)).removesuffix("s")) as caught:
        leaderlease.connect(**arguments)
    assert SECRET not in everything_in(caught.value)


@pytest.mark.parametrize("text", IN_PLACE_OF_A_PATH, ids=lambda text: text[:12])
def test_secret_is_not_leaked_when_it_is_mistakenly_passed_as_a_file_path(
    text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with raises(ConfigError, "--tls-key") as key:
        read_text(Path(text), "--tls-key", 100)
    with raises(OSError) as token:
        read_token(Path(text))
    assert main(["get", "--endpoints", "127.0.0.1:9", f"--token-file={text}"]) == 2
    error = capsys.readouterr().err
    assert "--token-file" in error
    assert SECRET not in everything_in(key.value) + everything_in(token.value) + error


def test_error_for_missing_secret_file_includes_its_path(tmp_path: Path) -> None:
    for path in (tmp_path / "token", tmp_path / "volume" / "token", Path("missing.key"), Path("/missing/key")):
        with raises(ConfigError, str(path)):
            read_text(path, "--tls-key", 100)


def test_encoding_error_does_not_leak_file_contents(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(SECRET.encode() + b"\xff")
    with raises(ConfigError, "line 1") as caught:
        read_text(tmp_path / "file", "--config", 100)
    assert SECRET not in everything_in(caught.value)


@pytest.mark.parametrize(
    "words",
    [
        *(("get", "--endpoints", url) for url in URLS),
        *(("sidecar", "--lease", "a", flag, url) for url in URLS for flag in ("--health", "--drain", "--listen")),
        *(("node", "--name", "a", "--data", "d", "--peers", f"a={url}") for url in URLS),
        *(("operator", "--quorum", f"{name}{url}") for url in URLS for name in ("", "default=")),
        ("sidecar", "--lease", "a", "--health", f"exec:check --password '{SECRET}"),
        ("sidecar", "--lease", "a", "--health", f"http://127.0.0.1:9/a b?t={SECRET}"),
        ("operator", "--inject-defaults", f'{{"health-exec": "check --password {SECRET}"'),
        ("get", LONG_JWT),
        ("get", "a/b", JWT),
        ("get", "-o", JWT),
        *(("get", "--tls-ca", text) for text in (PEM, SECRET)),
        ("get", "--tls-ca", "ca.pem", "--tls-key", SECRET),
        ("sidecar", "--lease", "a", "--tls-ca", "ca.pem", "--tls-key", SECRET),
        ("operator", "--tls-ca", "ca.pem", "--tls-key", SECRET),
    ],
    ids=lambda words: " ".join(words)[:50],
)
def test_cli_usage_error_does_not_leak_secret(
    words: tuple[str, ...], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", "127.0.0.1:9")
    monkeypatch.setenv("LEADERLEASE_KUBECONFIG", "/missing.yaml")
    assert main(words) == 2
    assert SECRET not in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    "content",
    [f"tls-key = ['{SECRET}']", f"tls-key = {SECRET}", f"tls_key.text = '{SECRET}'", f"token = '{SECRET}'", PEM, JWT],
    ids=lambda text: text[:12],
)
def test_error_for_invalid_config_file_does_not_leak_secret(
    content: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "node.toml").write_text(content)
    assert main(["node", "--config", str(tmp_path / "node.toml")]) == 2
    assert SECRET not in capsys.readouterr().err


def test_cli_log_output_redacts_secrets(capsys: pytest.CaptureFixture[str]) -> None:
    """Third-party libraries may log the URLs and tokens that are passed to them."""
    log_to_stderr("info")
    logging.getLogger("library").error("%s", URLS[0], exc_info=ValueError(f"{JWT} Authorization: Bearer {SECRET}"))
    error = capsys.readouterr().err
    assert "127.0.0.1:9" in error
    assert SECRET not in error


def test_repr_of_connection_settings_hides_token() -> None:
    assert SECRET not in repr(Connection(("127.0.0.1:9",), None, 1.0, SECRET))


@pytest.mark.parametrize(
    "text",
    ["http://127.0.0.1:8080/healthz?full=1", "agent:1@sha256:abc", "/etc/keyJsonWebKeys/a", "a Bearer token", "a@b"],
)
def test_text_without_secret_is_not_redacted(text: str) -> None:
    assert conceal(text) == text
    assert str(pickle.loads(pickle.dumps(ConfigError(text)))) == text


def test_repr_of_hello_message_hides_token() -> None:
    text = repr(own_hello("client", name="alice", token=SECRET))
    assert "alice" in text
    assert SECRET not in text
