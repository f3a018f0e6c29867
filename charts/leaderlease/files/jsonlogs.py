# With logFormat=json, this runs before each script of the chart. It needs only Python, as the scripts do.
import json
import logging
import sys
from datetime import UTC, datetime


class JsonFormat(logging.Formatter):
    """Formats a record, including its traceback, as one JSON object."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a record."""
        when = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")
        line = {"ts": when, "level": record.levelname.lower(), "logger": record.name, "msg": record.getMessage()}
        line |= getattr(record, "leaderlease_fields", {})
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(line)


def print(*words: object) -> None:  # noqa: A001
    """Log what the script prints."""
    log.info(" ".join(map(str, words)), extra={"leaderlease_fields": log_fields})


log_fields: dict[str, object] = {}  # a script can replace them
handler = logging.StreamHandler()
handler.setFormatter(JsonFormat())
logging.basicConfig(handlers=[handler])
logging.captureWarnings(True)
log = logging.getLogger("leaderlease.chart")
log.setLevel(logging.INFO)
sys.excepthook = lambda _kind, error, _traceback: log.error("failed: %r", error, exc_info=error)
