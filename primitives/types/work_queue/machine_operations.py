"""The commands and queries of work queues, as clients send them, and the layouts of their answers."""

from __future__ import annotations

import struct
from typing import Final

from quorate.primitives.levels import LEVEL_OF_TASK_LANES
from quorate.primitives.replicated import settings, transfer
from quorate.primitives.types.work_queue.machine_outcomes import Outcome
from quorate.primitives.types.work_queue.machine_pace import RATE_MAX
from quorate.primitives.types.work_queue.machine_tasks import NAME_BYTES_MAX
from quorate.primitives.wire.limits import ENCODED_KEY_BYTES_MAX, INT_MAX, INT_MIN, PAGE_ROWS_MAX, TTL_MS_MAX
from quorate.primitives.wire.operations import (
    CLEAR,
    KEY,
    PAGE_BY_INDEX,
    TOKEN,
    Body,
    Boolean,
    Bytes,
    Length,
    Number,
    Operation,
    Operations,
    Space,
)

SUBMIT_MAX: Final = 200
"""The most tasks that one command submits."""
MANY_MAX: Final = 100
"""The most tasks that one TAKE_MANY, COMPLETE_MANY or CLEAR_WAITING command handles."""
ERROR_BYTES_MAX: Final = 500
"""The most bytes of error text that a dead letter keeps from its last attempt."""
LANES_PER_QUERY: Final = 1000
"""The most lanes that one LANES query compares."""


class Op:
    """Commands, described in ``OPERATIONS``. Never renumber: they are in logs."""

    SUBMIT: Final = 1
    TAKE: Final = 2
    COMPLETE: Final = 3
    FAIL: Final = 4
    RELEASE: Final = 5
    EXTEND: Final = 6
    RETRY: Final = 7
    REMOVE: Final = 8
    CLEAR: Final = 9
    SUBMIT_EXPIRING: Final = 10
    TAKE_MANY: Final = 11
    COMPLETE_MANY: Final = 12
    CLEAR_WAITING: Final = 13
    SET_LIMITS: Final = 14
    CONFIGURE: Final = 15
    LOAD: Final = 16
    SUBMIT_KEYED: Final = 17
    SUBMIT_WITH: Final = 18
    TAKE_DETAILED: Final = 19
    COMPLETE_WITH: Final = 20
    POSTPONE: Final = 21
    CHANGE_LIMITS: Final = 22
    LIMIT_LANE: Final = 23
    PAUSE: Final = 24
    ATTEND: Final = 25
    LOAD_WITH: Final = 26
    LOAD_OUTCOME: Final = 27


class QueryOp:
    """Queries, described in ``OPERATIONS``."""

    STATS: Final = 1
    PAGE: Final = 2
    DEAD_PAGE: Final = 3
    GET: Final = 4
    LIMITS: Final = 5
    ERRORS: Final = 6
    STATUS: Final = 7
    DETAILED_PAGE: Final = 8
    DETAILED_DEAD_PAGE: Final = 9
    DETAILED_GET: Final = 10
    OUTCOME: Final = 11
    LANES: Final = 12
    LANE_LIMITS: Final = 13


INFO: Final = struct.Struct(">QQIBQQ")
"""The header of a task in a query answer. Its fields are: the revision of the submission, the rank, the
attempt count, the state, the timer's due time, and the worker's session. The due time is in ms of log time.
The last two fields are 0 if there is no timer or no worker. If the task is dead because it lost too many
workers, the due time field holds the number of lost workers instead."""
STATS: Final = struct.Struct(">QQQQQQQ")
"""The answer to STATS: the numbers of ready, delayed, assigned and dead tasks, of waiting workers, and of all
tasks submitted and completed so far."""
CLEAR_WAITING_ANSWER: Final = struct.Struct(">QQQ")
"""The answer to CLEAR_WAITING: the number of tasks removed, then ``after`` and ``last`` for the next command.
``after`` and ``last`` are equal when the clearing is complete."""
STATUS: Final = struct.Struct(">QQQQQQQQ?")
"""The answer to STATUS: the fields of ``STATS``, the number of blocked tasks, and whether it is paused."""
LANE_COUNTS: Final = struct.Struct(">QQQQ")
"""A lane in the answer to LANES: its numbers of ready, delayed, blocked and assigned tasks."""

_ID: Final = Number("id")
_PRIORITY: Final = Number("priority", INT_MIN, INT_MAX)
_DELAY: Final = Number("delay", 0, TTL_MS_MAX)
_LIMIT: Final = Number("limit", 0, TTL_MS_MAX)
_ERROR: Final = Bytes("error", 0, ERROR_BYTES_MAX)
_CONFIGURE: Final = settings.describe(Number("attempts"), "Changes the attempts for each task; 0: no limit")
_ADVANCE: Final = transfer.describe_advance(transfer.INDEX_MAX, "Ids continue above `to`")
_LOAD: Final = Operation(
    "LOAD",
    Number("id", 1, transfer.INDEX_MAX),
    _PRIORITY,
    Number("attempts", 0, 1 << 31),
    Number("delay", 0, TTL_MS_MAX, or_none=True),
    Number("ttl", 0, TTL_MS_MAX),
    _ERROR,
    body=Body.VALUE,
    space=Space.TAKES,
    later=(KEY,),
    doc="Adds an exported task, unless it exists. It is dead if `delay` is null. Body: the value",
    answer="CONDITION: the id is cleared, or its task has another value",
)
_SUBMIT_KEYED: Final = Operation(
    "SUBMIT_KEYED",
    KEY,
    _PRIORITY,
    _DELAY,
    Number("ttl", 0, TTL_MS_MAX),
    body=Body.VALUE,
    space=Space.TAKES,
    doc="Adds a task, unless one with the key waits, or below level 17 is assigned. A `ttl` of 0 is none."
    " Body: the value",
    answer="the id of the task with the key, u64",
)
_ERRORS: Final = Operation(
    "ERRORS",
    each=(_ID,),
    least=1,
    most=MANY_MAX,
    answer="for each task, `length u32` and the `error` with which it died, if any",
)
_TTL: Final = Number("ttl", 0, TTL_MS_MAX)
_LANE: Final = Bytes("lane", 0, NAME_BYTES_MAX)
_OPTIONS: Final = (
    Bytes("key", 0, ENCODED_KEY_BYTES_MAX),
    _LANE,
    Bytes("sequence", 0, NAME_BYTES_MAX),
    Number("keep", 0, TTL_MS_MAX),
)
_CHANGED_LIMITS: Final = (
    Number("rate", 0, RATE_MAX, or_none=True),
    Number("per", 1, TTL_MS_MAX),
    Number("burst", 1, RATE_MAX),
    Number("running", -1, RATE_MAX, or_none=True),
)

OPERATIONS: Final = Operations(
    {
        Op.SUBMIT: Operation(
            "SUBMIT",
            _PRIORITY,
            _DELAY,
            each=(Length(),),
            least=1,
            most=SUBMIT_MAX,
            body=Body.VALUES,
            space=Space.TAKES,
            doc="Body: the values",
            answer="the first task's id u64; the others follow it",
        ),
        Op.TAKE: Operation(
            "TAKE",
            _LIMIT,
            deferred=True,
            space=Space.NEEDED,
            doc="Takes the first ready task, which returns after `limit`; 0: never",
            answer="id u64, token u64, attempt u32, rank u64 and value",
        ),
        Op.COMPLETE: Operation(
            "COMPLETE",
            _ID,
            TOKEN,
            space=Space.FREES,
            doc="Removes the task",
            answer="CONDITION: this session does not have the task under this token",
        ),
        Op.FAIL: Operation(
            "FAIL",
            _ID,
            TOKEN,
            Number("delay", 0, TTL_MS_MAX, or_none=True),
            later=(_ERROR,),
            space=Space.NEEDED,
            doc="The task is ready again after `delay`. It is dead if that is null, or if it has no"
            " attempts left. A dead task keeps `error`, a text in UTF-8",
            answer="CONDITION: this session does not have the task under this token",
        ),
        Op.RELEASE: Operation(
            "RELEASE",
            _ID,
            TOKEN,
            space=Space.NEEDED,
            doc="The task is ready again, as if it had not been taken",
            answer="CONDITION: this session does not have the task under this token",
        ),
        Op.EXTEND: Operation(
            "EXTEND",
            _ID,
            TOKEN,
            _LIMIT,
            space=Space.NEEDED,
            doc="Sets a new timeout, from now; 0: none",
            answer="CONDITION: this session does not have the task under this token",
        ),
        Op.RETRY: Operation(
            "RETRY",
            _ID,
            space=Space.NEEDED,
            doc="Makes a dead or delayed task ready, with all its attempts",
            answer="CONDITION: it is neither",
        ),
        Op.REMOVE: Operation(
            "REMOVE",
            _ID,
            space=Space.FREES,
            doc="Removes a task in any state",
            answer="CONDITION: there is no such task",
        ),
        Op.CLEAR: CLEAR,
        Op.SUBMIT_EXPIRING: Operation(
            "SUBMIT_EXPIRING",
            _PRIORITY,
            _DELAY,
            Number("ttl", 1, TTL_MS_MAX),
            each=(Length(),),
            least=1,
            most=SUBMIT_MAX,
            body=Body.VALUES,
            space=Space.TAKES,
            doc="Body: the values. After `ttl`, the tasks are removed instead of waiting",
            answer="as for SUBMIT",
        ),
        Op.TAKE_MANY: Operation(
            "TAKE_MANY",
            _LIMIT,
            Number("most", 1, MANY_MAX),
            Boolean("wait"),
            deferred=True,
            space=Space.NEEDED,
            doc="Like TAKE, for 1 to `most` tasks",
            answer="the byte ff, then for each task `length u32` and what TAKE answers; then ffffffff if"
            " one has options that only TAKE_DETAILED shows. CONDITION: there is none, and `wait` is false",
        ),
        Op.COMPLETE_MANY: Operation(
            "COMPLETE_MANY",
            each=(_ID, TOKEN),
            least=1,
            most=MANY_MAX,
            space=Space.FREES,
            answer="u8 for each: 1 if it was completed, else 0",
        ),
        Op.CLEAR_WAITING: Operation(
            "CLEAR_WAITING",
            Number("after"),
            Number("last"),
            space=Space.FREES,
            doc="Removes the ready and delayed ones among the next 100 tasks, up to the id `last`; begin"
            " with 0 and 0. A `last` of 0 is the latest id",
            answer="how many it removed, and the next `after` and `last`, which are equal at the end:"
            " u64 each",
        ),
        Op.SET_LIMITS: Operation(
            "SET_LIMITS",
            Number("rate", 0, RATE_MAX),
            Number("per", 1, TTL_MS_MAX),
            Number("burst", 1, RATE_MAX),
            Number("running", 0, RATE_MAX, or_none=True),
            space=Space.NEEDED,
            doc="`rate` tasks start in `per` ms, `burst` of them together, and `running` are assigned at"
            " most; 0 and null: no limit",
        ),
        Op.CONFIGURE: _CONFIGURE,
        Op.LOAD: _LOAD,
        Op.SUBMIT_KEYED: _SUBMIT_KEYED,
        Op.SUBMIT_WITH: Operation(
            "SUBMIT_WITH",
            _PRIORITY,
            _DELAY,
            _TTL,
            *_OPTIONS,
            each=(Length(),),
            least=1,
            most=SUBMIT_MAX,
            body=Body.VALUES,
            space=Space.TAKES,
            level=LEVEL_OF_TASK_LANES,
            doc="Body: the values; only one with a `key`. Outcomes are kept for `keep`. Empty options"
            " and 0 are none",
            answer="as for SUBMIT, or with a key as for SUBMIT_KEYED",
        ),
        Op.TAKE_DETAILED: Operation(
            "TAKE_DETAILED",
            _LIMIT,
            Number("most", 1, MANY_MAX),
            Boolean("wait"),
            deferred=True,
            space=Space.NEEDED,
            level=LEVEL_OF_TASK_LANES,
            doc="Like TAKE_MANY. If such a task is removed, it stays assigned until its attempt ends",
            answer="the byte fe; u8, 1 if the queue or a lane has a limit; then as for TAKE_MANY, with the"
            " details before each value",
        ),
        Op.COMPLETE_WITH: Operation(
            "COMPLETE_WITH",
            each=(_ID, TOKEN, Length(or_none=True)),
            least=1,
            most=MANY_MAX,
            body=Body.VALUES,
            space=Space.NEEDED,
            level=LEVEL_OF_TASK_LANES,
            doc="Body: the results. A `length` of 0 is none",
            answer="as for COMPLETE_MANY",
        ),
        Op.POSTPONE: Operation(
            "POSTPONE",
            _ID,
            TOKEN,
            _DELAY,
            space=Space.NEEDED,
            level=LEVEL_OF_TASK_LANES,
            doc="Like RELEASE, but the task is ready after `delay`",
            answer="CONDITION: this session does not have the task under this token",
        ),
        Op.CHANGE_LIMITS: Operation(
            "CHANGE_LIMITS",
            *_CHANGED_LIMITS,
            space=Space.NEEDED,
            level=LEVEL_OF_TASK_LANES,
            doc="Like SET_LIMITS, but null keeps a limit. A `rate` of 0 and a `running` of -1 remove it",
        ),
        Op.LIMIT_LANE: Operation(
            "LIMIT_LANE",
            _LANE,
            *_CHANGED_LIMITS,
            space=Space.TAKES,
            level=LEVEL_OF_TASK_LANES,
            doc="Like CHANGE_LIMITS, for one lane. With an empty `lane`, for each lane without its own",
        ),
        Op.PAUSE: Operation(
            "PAUSE",
            Boolean("paused"),
            space=Space.NEEDED,
            level=LEVEL_OF_TASK_LANES,
            doc="A paused queue assigns no task",
        ),
        Op.ATTEND: Operation(
            "ATTEND",
            Number("revision"),
            deferred=True,
            by_holder=True,
            space=Space.NEEDED,
            level=LEVEL_OF_TASK_LANES,
            doc="Waits until this session has a task that was removed after `revision`",
            answer="the byte fd, and the ids of its removed tasks, u64 each. CONDITION: it has sent"
            " another ATTEND",
        ),
        Op.LOAD_WITH: Operation(
            "LOAD_WITH",
            *_LOAD.arguments[:6],
            *_OPTIONS,
            body=Body.VALUE,
            space=Space.TAKES,
            level=LEVEL_OF_TASK_LANES,
            doc="Like LOAD, with the options of SUBMIT_WITH",
            answer="as for LOAD",
        ),
        Op.LOAD_OUTCOME: Operation(
            "LOAD_OUTCOME",
            Number("id", 1, transfer.INDEX_MAX),
            Number("kind", 0, Outcome.REMOVED),
            Number("ttl", 1, TTL_MS_MAX),
            each=(Length(),),
            most=1,
            body=Body.VALUES,
            space=Space.TAKES,
            level=LEVEL_OF_TASK_LANES,
            doc="Adds an exported outcome, unless the id has one or a task. Body: the result, if any",
        ),
        transfer.ADVANCE_OP: _ADVANCE,
    },
    {
        QueryOp.STATS: Operation(
            "STATS",
            answer="ready, delayed, assigned and dead tasks, waiting workers, tasks submitted and"
            " completed so far: u64 each",
        ),
        QueryOp.PAGE: Operation(
            "PAGE",
            *PAGE_BY_INDEX.arguments,
            doc="`after` is an id u64",
            answer="a page by id: revision u64, rank u64, attempts u32, state u8, when its timer is due"
            " u64, session number u64, and value",
        ),
        QueryOp.DEAD_PAGE: Operation(
            "PAGE",
            *PAGE_BY_INDEX.arguments,
            doc="`after` is an id u64",
            answer="as for query 2, of dead tasks only",
        ),
        QueryOp.GET: Operation("GET", _ID, answer="what PAGE has of it. CONDITION: there is no such task"),
        QueryOp.LIMITS: Operation(
            "LIMITS", answer="rate, per and burst, u64 each; running i64, below 0: no limit"
        ),
        QueryOp.ERRORS: _ERRORS,
        QueryOp.STATUS: Operation(
            "STATUS",
            level=LEVEL_OF_TASK_LANES,
            answer="as for STATS; then blocked tasks u64, and u8, 1 if the queue is paused",
        ),
        QueryOp.DETAILED_PAGE: Operation(
            "PAGE",
            *PAGE_BY_INDEX.arguments,
            level=LEVEL_OF_TASK_LANES,
            answer="as for query 2, with the details before each value",
        ),
        QueryOp.DETAILED_DEAD_PAGE: Operation(
            "PAGE",
            *PAGE_BY_INDEX.arguments,
            level=LEVEL_OF_TASK_LANES,
            answer="as for query 8, of dead tasks only",
        ),
        QueryOp.DETAILED_GET: Operation(
            "DETAILED_GET",
            _ID,
            level=LEVEL_OF_TASK_LANES,
            answer="what query 8 has of it. CONDITION: there is no such task",
        ),
        QueryOp.OUTCOME: Operation(
            "OUTCOME",
            _ID,
            level=LEVEL_OF_TASK_LANES,
            answer="u8: 0 completed, with the result; 1 expired; 2 removed; 3 dead, with lost workers u64"
            " and the error; 4 not ended; 5 not ended, and none will be kept. CONDITION: nothing is known",
        ),
        QueryOp.LANES: Operation(
            "LANES",
            Bytes("after", 0, NAME_BYTES_MAX),
            Number("most", 1, PAGE_ROWS_MAX),
            level=LEVEL_OF_TASK_LANES,
            doc="Finds the `most` lanes with the most tasks among the next 1,000 names",
            answer="`length u8` and the next `after`, empty at the end; then a page by name: ready, delayed,"
            " blocked and assigned tasks, u64 each",
        ),
        QueryOp.LANE_LIMITS: Operation(
            "LANE_LIMITS",
            _LANE,
            level=LEVEL_OF_TASK_LANES,
            answer="as for LIMITS, those that apply to the lane",
        ),
        transfer.ROWS_OP: transfer.ROWS,
    },
    has_capacity=True,
    once=(),
    doc="""
    Delays and limits are in milliseconds. A rank is 2⁶³ − 1 − priority. States are 0 ready, 1 delayed, 2
    assigned, 3 dead, 4 blocked. Queries 1 to 4 show blocked tasks as delayed.

    A task's **details** are its failed attempts u32; u8, 1 if its outcome is kept; the lengths of its lane
    and its sequence, u8 each; and these two names.

    The **configuration** is the number of attempts for each task, u64. If it is empty, there is no limit.

    **Events** have the task's id, u64, as their key.

    | kind | name | meaning |
    |---|---|---|
    | 16 | RETURNED | the task waits again |
    | 17 | DIED | the task is not retried any more |
    """,
)
