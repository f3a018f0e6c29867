"""Parses JSON logs, and checks the format that ``docs/monitoring.md`` promises."""

import re
from typing import Any

import msgspec

Record = dict[str, Any]
REQUIRED = ["ts", "level", "logger", "msg"]
OPTIONAL = ["lease", "holder", "peer", "ballot", "node", "traceback", "event", "cause", "refusal"]
TYPES = {**dict.fromkeys(REQUIRED + OPTIONAL, str), "term": int}


def records(log: str) -> list[Record]:
    """Return the records of a log. Fail if any line is not a valid record."""
    return [_record(line) for line in log.splitlines()]


def having(found: list[Record], **fields: object) -> list[Record]:
    """Return the records that have all these values."""
    return [one for one in found if fields.items() <= one.items()]


def _record(line: str) -> Record:
    assert line.startswith("{"), line
    record = msgspec.json.decode(line, type=Record)
    assert list(record)[:4] == REQUIRED, line
    assert all(type(value) is TYPES.get(key) for key, value in record.items()), line
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z", record["ts"]), line
    assert record["level"] in ("debug", "info", "warning", "error", "critical"), line
    return record
