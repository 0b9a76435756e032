"""Writes histories of calls, and reads them back.

The format is in ``docs/develop/histories.md``. This module has no clock and does no input or output of its
own.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NoReturn, TypeGuard

from quorate.bench.verify.checker.calls import READ_LEVELS, Call, from_plain, to_plain
from quorate.bench.verify.checker.kinds import find_call_error

FORMAT: Final = "quorate-history"
VERSION: Final = 1
LINE_BYTES_MAX: Final = 8 << 20
ENDS: Final = ("ok", "fail", "info")


class HistoryFormatError(ValueError):
    """A line of a history breaks the format."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}: {reason}")
        self.line: Final = line
        """The number of the line, from 1."""
        self.reason: Final = reason


class History:
    """The calls of a history, in the order of their beginnings."""

    __slots__ = ("calls", "metadata")

    def __init__(self, metadata: Mapping[str, Any], calls: list[Call]) -> None:
        self.metadata: Final = dict(metadata)
        self.calls: Final = calls


class Recorder:
    """Writes a history by passing each line, with its newline, to ``write``. ``now_us`` returns the current
    time in microseconds.

    Raises ValueError for anything that :func:`parse` would refuse: an unknown operation, a second concurrent
    call by one process, another call by a process after an unknown outcome, or a result without a call.
    """

    __slots__ = ("_ended", "_followed", "_last_us", "_lives", "_now_us", "_open", "_promised_us", "_write")

    def __init__(self, write: Callable[[str], object], now_us: Callable[[], int], **metadata: Any) -> None:
        self._write: Final = write
        self._now_us: Final = now_us
        self._open: Final[set[str]] = set()
        self._ended: Final[set[str]] = set()
        self._lives: Final[dict[str, int]] = {}
        self._followed: Final[dict[tuple[str, str, int], Callable[[], float]]] = {}
        """The ``remaining`` function of each grant that is still held, by kind, name and token."""
        self._promised_us: Final[dict[tuple[str, str, int], int]] = {}
        self._last_us = 0
        self._write_line({"format": FORMAT, "version": VERSION, **metadata})

    def invoke(
        self,
        process: str,
        kind: str,
        name: str,
        op: str,
        args: Iterable[Any] = (),
        *,
        read: str | None = None,
        **extra: Any,
    ) -> None:
        """Records that a process begins a call."""
        arg_list = list(args)
        problem = find_call_error(kind, op, arg_list, read) or self._find_process_error(process)
        if problem is not None:
            raise ValueError(problem)
        self._open.add(process)
        call = {"kind": kind, "name": name, "op": op, "args": arg_list, **extra}
        self._write_event("invoke", process, call if read is None else {**call, "read": read})

    def ok(self, process: str, result: Any = None, *, position: int | None = None) -> None:
        """Records that a call succeeded, with its result. ``position`` is the revision at which a change took
        effect, or the revision that a read saw."""
        returned = {"result": result}
        self._end("ok", process, returned if position is None else {**returned, "position": position})
        for grant in list(self._followed):
            self._update_promise(grant)

    def fail(self, process: str, error: object) -> None:
        """Records that the call took no effect and never will."""
        self._end("fail", process, {"error": str(error)})

    def info(self, process: str, error: object) -> None:
        """Records that the outcome is unknown: the call may still take effect. The process makes no further
        call."""
        self._end("info", process, {"error": str(error)})
        self._ended.add(process)

    def follow(self, kind: str, name: str, token: int, remaining: Callable[[], float]) -> None:
        """Tracks the time until which a grant is promised. Calls ``remaining`` now and after each recorded
        result, until it returns 0. ``remaining`` returns seconds on the history's clock."""
        self._followed[kind, name, token] = remaining
        self._update_promise((kind, name, token))

    def _update_promise(self, grant: tuple[str, str, int]) -> None:
        left_us = int(self._followed[grant]() * 1_000_000)
        # ``remaining`` was called after the last event, so adding its result to that event's time never
        # overstates the promise.
        if left_us > 0:
            self._promised_us[grant] = max(self._promised_us.get(grant, 0), self._last_us + left_us)
        else:
            del self._followed[grant]

    def expire(self, kind: str, name: str, token: int, *, lets_go: bool = False) -> None:
        """Records that the grant with this token may be lost at any time from now on, because its lease was
        not renewed. If the grant is tracked by ``follow``, the time promised for it is recorded too. Pass
        ``lets_go`` if the holder gives up the grant voluntarily; no promise is recorded then."""
        process = self.new_process_name(f"lease {name} {token}")
        self._followed.pop((kind, name, token), None)
        until_us = self._promised_us.pop((kind, name, token), None)
        promise: dict[str, Any] = {} if until_us is None or lets_go else {"until_us": until_us}
        self.invoke(process, kind, name, "expire", [token], **promise)

    def new_process_name(self, process: str) -> str:
        """A new process name for the caller after an unknown outcome: ``c1.0`` → ``c1.0#2`` → …"""
        stem = process.partition("#")[0]
        incarnation = self._lives[stem] = self._lives.get(stem, 1) + 1
        return f"{stem}#{incarnation}"

    def _find_process_error(self, process: str) -> str | None:
        if process in self._open:
            return f"process {process!r} has a call open"
        if process in self._ended:
            return f"the last outcome of process {process!r} is unknown: its caller must use a fresh name"
        return None

    def _end(self, type: str, process: str, fields: dict[str, Any]) -> None:
        if process not in self._open:
            raise ValueError(f"process {process!r} has no call open")
        self._open.discard(process)
        self._write_event(type, process, fields)

    def _write_event(self, type: str, process: str, fields: dict[str, Any]) -> None:
        now_us = self._now_us()
        if now_us < self._last_us:
            raise ValueError(f"time went back from {self._last_us} to {now_us}")
        self._last_us = now_us
        self._write_line({"type": type, "process": process, "time_us": now_us, **fields})

    def _write_line(self, event: dict[str, Any]) -> None:
        self._write(json.dumps(to_plain(event), ensure_ascii=False, separators=(",", ":")) + "\n")


def parse(lines: Iterable[str | bytes]) -> History:
    """Parses a history, which may end with empty lines. Raises HistoryFormatError for a wrong line."""
    reader = _Reader()
    first_empty_line = 0
    for number, line in enumerate(lines, 1):
        if not line.strip():
            first_empty_line = first_empty_line or number
            continue
        if first_empty_line:
            reader.number = first_empty_line
            reader.reject("an empty line: only the end may have some")
        reader.take(number, line)
    if not reader.number:
        reader.reject("the history is empty: it must begin with its format and version")
    return History(reader.metadata, reader.calls)


class _Reader:
    """The state of the parser."""

    def __init__(self) -> None:
        self.number = 0
        self.metadata: dict[str, Any] = {}
        self.calls: list[Call] = []
        self._open: dict[str, Call] = {}
        self._ended: dict[str, int] = {}
        self._last_us = 0

    def reject(self, reason: str) -> NoReturn:
        raise HistoryFormatError(max(self.number, 1), reason)

    def take(self, number: int, line: str | bytes) -> None:
        self.number = number
        event = self._parse_object(line)
        if number == 1:
            self._parse_header(event)
            return
        type, process = self._text_field(event, "type"), self._text_field(event, "process")
        time_us = event.get("time_us")
        if not _is_whole(time_us):
            self.reject("time_us is to be a whole number of microseconds, not below 0")
        if time_us < self._last_us:
            self.reject(f"time goes back, from {self._last_us} to {time_us}")
        self._last_us = time_us
        if type == "invoke":
            self._invoke(process, time_us, event)
        elif type in ENDS:
            self._end(type, process, time_us, event)
        else:
            self.reject(f"unknown type {type!r}: one of invoke, {', '.join(ENDS)}")

    def _parse_object(self, line: str | bytes) -> dict[str, Any]:
        if len(line) > LINE_BYTES_MAX:
            self.reject(f"a line of {len(line)} bytes; at most {LINE_BYTES_MAX} are read")
        try:
            event = from_plain(json.loads(line, parse_constant=self._reject_constant))
        except UnicodeDecodeError:
            self.reject("not UTF-8")
        except HistoryFormatError:
            raise
        except RecursionError:
            self.reject("nested too deep")
        except json.JSONDecodeError as error:
            self.reject(f"not JSON: {error.msg} at column {error.colno}")
        except ValueError as error:
            self.reject(str(error))
        if not isinstance(event, dict):
            self.reject("not a JSON object")
        return event

    def _reject_constant(self, name: str) -> NoReturn:
        self.reject(f"not JSON: {name} is not a number")

    def _parse_header(self, event: dict[str, Any]) -> None:
        if event.get("format") != FORMAT:
            self.reject(f'not a history: the first line must have "format": "{FORMAT}"')
        if "version" not in event:
            self.reject(f"'version' is missing; this program reads version {VERSION}")
        if event["version"] != VERSION or isinstance(event["version"], bool):
            self.reject(
                f"a history of version {event.get('version')!r}; this program reads version {VERSION}"
            )
        self.metadata = event

    def _text_field(self, event: dict[str, Any], field: str) -> str:
        value = event.get(field)
        if not isinstance(value, str) or (not value and field != "name"):
            self.reject(f"{field!r} is missing" if field not in event else f"{field!r} must be a text")
        return value

    def _invoke(self, process: str, time_us: int, event: dict[str, Any]) -> None:
        if process in self._open:
            self.reject(f"process {process!r} has a call open since line {self._open[process].line}")
        if process in self._ended:
            self.reject(
                f"process {process!r} makes a call, but the outcome of its last one is unknown"
                f" (line {self._ended[process]}): its caller must use a new name"
            )
        kind, name, op = (self._text_field(event, field) for field in ("kind", "name", "op"))
        args = event.get("args", [])
        if not isinstance(args, list):
            self.reject("'args' must be an array")
        read = event.get("read")
        problem = find_call_error(kind, op, args, read)
        if problem is not None:
            self.reject(problem)
        extra = {field: value for field, value in event.items() if field not in _INVOKE_FIELDS}
        self._check_extra(read, extra)
        call = Call(
            process,
            start_us=time_us,
            kind=kind,
            name=name,
            op=op,
            args=args,
            read=read or READ_LEVELS[0],
            extra=extra,
            line=self.number,
        )
        self._open[process] = call
        self.calls.append(call)

    def _check_extra(self, read: str | None, extra: dict[str, Any]) -> None:
        for field in ("bound_ms", "after", "until_us", "silence_ms"):
            if field in extra and not _is_whole(extra[field]):
                self.reject(f"{field!r} must be a whole number from 0")
        for field in ("session", "watch"):
            if not isinstance(extra.get(field, ""), str):
                self.reject(f"{field!r} must be a text")
        if not isinstance(extra.get("pinned", False), bool):
            self.reject("'pinned' must be true or false")
        if read == "stale" and "bound_ms" not in extra:
            self.reject("a stale read needs its bound, 'bound_ms'")

    def _end(self, type: str, process: str, time_us: int, event: dict[str, Any]) -> None:
        call = self._open.pop(process, None)
        if call is None:
            self.reject(f"process {process!r} has no call open that could end")
        position = event.get("position")
        if position is not None and not _is_whole(position):
            self.reject("'position' must be a whole number from 0")
        call.outcome = type
        call.end_line = self.number
        call.result = event.get("result")
        call.position = position
        error = event.get("error")
        call.error = None if error is None else str(error)
        if type == "info":
            self._ended[process] = self.number
        else:
            call.end_us = time_us


_INVOKE_FIELDS: Final = frozenset({"type", "process", "time_us", "kind", "name", "op", "args", "read"})


def _is_whole(value: object) -> TypeGuard[int]:
    return type(value) is int and value >= 0
