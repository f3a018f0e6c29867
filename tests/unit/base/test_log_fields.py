"""Log calls pass their fields, in a way that no application's logging setup can conflict with."""

import ast
import logging
import re
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease.base.log_fields import ATTRIBUTE, about

LOG_CALL = re.compile(r"log(ger)?\.(debug|info|warning|error|exception|critical|log)")
SIGNS = {
    "lease": r"\blease\b|(view|seen)\.name|\bterm\b",
    "term": r"\bterm\b",
    "holder": r"\bholder\b|\blease\.term\b",
    "peer": r"\b(peer|remote|endpoint|route)\b|(member|hello)\.name",
    "ballot": r"\bballot\b",
}
"""For each field, the arguments of a log call that show that the field applies."""


def forgotten(source: str) -> list[tuple[int, str]]:
    """Return the line and the field for each value that a log call has only in its message."""
    found = []
    for call in ast.walk(ast.parse(source)):
        if (
            isinstance(call, ast.Call)
            and isinstance(call.func, ast.Attribute)
            and LOG_CALL.fullmatch(ast.unparse(call.func))
        ):
            values = " ".join(ast.unparse(one) for one in call.args if not isinstance(one, ast.Constant))
            extra = next((one.value for one in call.keywords if one.arg == "extra"), None)
            if isinstance(extra, ast.Name):
                continue  # several calls share the fields
            given = set()
            if isinstance(extra, ast.Call):
                given = {one.arg for one in extra.keywords} | ({"lease"} if extra.args else set())
            found += [(call.lineno, key) for key, sign in SIGNS.items() if re.search(sign, values) and key not in given]
    return found


def test_no_log_call_forgets_a_field() -> None:
    sources = {path: path.read_text() for path in Path(leaderlease.__file__).parent.rglob("*.py")}
    assert [(path, *one) for path, text in sources.items() if "getLogger" in text for one in forgotten(text)] == []


def test_forgotten_field_is_found() -> None:
    assert forgotten('log.info("%s: %d", view.name, record.term, extra=about(view.name))') == [(1, "term")]


def test_record_factory_may_use_the_names_of_the_fields(
    caplog: pytest.LogCaptureFixture, request: pytest.FixtureRequest
) -> None:
    before = logging.getLogRecordFactory()

    def make(*arguments: Any) -> logging.LogRecord:
        record = before(*arguments)
        vars(record).update(dict.fromkeys(SIGNS, "theirs"))
        return record

    request.addfinalizer(lambda: logging.setLogRecordFactory(before))
    logging.setLogRecordFactory(make)
    logging.getLogger("test").warning("lost", extra=about("a/b", term=7))
    (record,) = map(vars, caplog.records)
    assert (record["term"], record[ATTRIBUTE]) == ("theirs", {"lease": "a/b", "term": 7})
