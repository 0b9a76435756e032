"""The states of a blocking call. As in h11, each side has a state machine, given by tables.

The *work* belongs to the client's thread::

    NEW ──▶ RUNNING ──▶ OVER ──▶ WITHDRAWING ──▶ WITHDRAWN
     │                   └──────────────────────────▲
     └──────────────────────────────────────────────┘

The *outcome* goes to exactly one side, and the first event decides::

    TAKEN ◀── OFFERED ──▶ GIVEN_UP

One rule joins the two. Once the work is over, the client acknowledges the call's grants if the outcome is
taken, and withdraws them if it is given up.

Each event is a table from the old state to the new one; it cannot happen in a state that the table lacks.
``call.fate = TAKE[call.fate]`` is atomic without a lock, which a signal handler could not share: Python
switches threads and runs handlers only where a function is called or a loop begins again. That is why states
are strings. Hashing an ``Enum`` calls a function. This relies on the GIL, so free-threaded builds of Python
are not supported.
"""

from __future__ import annotations

from typing import Final, Literal

Work = Literal["new", "running", "over", "withdrawing", "withdrawn"]
NEW: Final = "new"
RUNNING: Final = "running"
OVER: Final = "over"
WITHDRAWING: Final = "withdrawing"
WITHDRAWN: Final = "withdrawn"

BEGIN: Final[dict[Work, Work]] = {NEW: RUNNING}
END: Final[dict[Work, Work]] = {RUNNING: OVER}
BEGIN_WITHDRAWAL: Final[dict[Work, Work]] = {OVER: WITHDRAWING}
END_WITHDRAWAL: Final[dict[Work, Work]] = {
    WITHDRAWING: WITHDRAWN,
    NEW: WITHDRAWN,  # The call never reached the client's thread.
    OVER: WITHDRAWN,  # The session has ended, which has released everything.
    WITHDRAWN: WITHDRAWN,  # The client's thread finished the withdrawal before the caller asked for it.
}

Fate = Literal["offered", "taken", "given up"]
OFFERED: Final = "offered"
TAKEN: Final = "taken"
GIVEN_UP: Final = "given up"

TAKE: Final[dict[Fate, Fate]] = {OFFERED: TAKEN, TAKEN: TAKEN, GIVEN_UP: GIVEN_UP}
ABANDON: Final[dict[Fate, Fate]] = {OFFERED: GIVEN_UP, TAKEN: TAKEN, GIVEN_UP: GIVEN_UP}
