"""The states of a blocking call. As in h11, tables define the transitions. There are two state machines: one
for the call's work, and one for its outcome.

Only the client's thread changes the state of the *work*::

    NEW ──▶ RUNNING ──▶ OVER ──▶ WITHDRAWING ──▶ WITHDRAWN
     │                   └──────────────────────────▲
     └──────────────────────────────────────────────┘

The caller either takes the *outcome* or gives it up. Whichever event comes first decides::

    TAKEN ◀── OFFERED ──▶ GIVEN_UP

One rule connects the two state machines. Once the work is over, the client acknowledges the call's grants if
the caller has taken the outcome. It withdraws the grants if the caller has given up.

Each event is a dict that maps the old state to the new state. An event cannot happen in a state that its dict
lacks. Transitions use no lock, because a signal handler could deadlock on it. ``call.fate = TAKE[call.fate]``
is atomic anyway: Python switches threads and runs signal handlers only at a function call or at the start of
a loop iteration. For the same reason, states are strings, since hashing an ``Enum`` would call a function.
This relies on the GIL, so free-threaded builds of Python are not supported.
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
