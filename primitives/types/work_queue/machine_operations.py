"""The numbers and limits of the operations of work queues, and the layouts of their answers."""

from __future__ import annotations

import struct
from typing import Final

SUBMIT_MAX: Final = 200
"""The most tasks that one command submits."""
MANY_MAX: Final = 100
"""The most tasks that one TAKE_MANY, COMPLETE_MANY or CLEAR_WAITING command handles."""
ERROR_BYTES_MAX: Final = 500
"""The most bytes of error text that a dead letter keeps from its last attempt."""
LANES_PER_QUERY: Final = 1000
"""The most lanes that one LANES query compares."""


class Op:
    """Commands, described in ``machine.py``. Never renumber: they are in logs."""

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
    """Queries, described in ``machine.py``."""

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
