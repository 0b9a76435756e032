"""Sets up logging to standard error. A terminal gets readable lines, and anything else gets one JSON object
per line. Under systemd, each line's level becomes its journal priority."""

from __future__ import annotations

import sys
from typing import Any, Final, Literal

import structlog

from quorate.router.lines import DEBUG, ERROR, INFO, WARNING, write_line

Level = Literal["debug", "info", "warning", "error"]
_LEVELS: Final[dict[Level, int]] = {"debug": 10, "info": 20, "warning": 30, "error": 40}


class _StandardError:
    """A structlog logger that writes to standard error, with one method for each level. Lines that cannot be
    written are dropped: a full disk, a closed pipe or a stuck reader must not stop a node."""

    def __init__(self, *_: Any) -> None:
        """Ignores the arguments of ``get_logger``, which structlog passes."""

    def debug(self, line: str) -> None:
        write_line(sys.stderr, line, DEBUG)

    def info(self, line: str) -> None:
        write_line(sys.stderr, line, INFO)

    def warning(self, line: str) -> None:
        write_line(sys.stderr, line, WARNING)

    def error(self, line: str) -> None:
        write_line(sys.stderr, line, ERROR)

    critical = error


def _event_first(_: object, __: str, fields: dict[str, Any]) -> dict[str, Any]:
    """Moves the ``event`` field to the front, where a reader who scans many lines looks for it."""
    return {"event": fields.pop("event"), **fields}


def configure(level: Level = "info") -> None:
    """Configures structlog for this process. Call it once, before the first log line."""
    renderers: list[Any]
    if sys.stderr.isatty():
        clock = structlog.processors.TimeStamper("%H:%M:%S.%f", utc=False)
        renderers = [clock, structlog.dev.ConsoleRenderer()]
    else:
        renderers = [
            structlog.processors.TimeStamper("iso", utc=True),
            structlog.processors.dict_tracebacks,
            _event_first,
            structlog.processors.JSONRenderer(default=repr, ensure_ascii=False),
        ]
    structlog.configure(
        processors=[structlog.contextvars.merge_contextvars, structlog.processors.add_log_level, *renderers],
        wrapper_class=structlog.make_filtering_bound_logger(_LEVELS[level]),
        logger_factory=_StandardError,
        cache_logger_on_first_use=True,
    )
