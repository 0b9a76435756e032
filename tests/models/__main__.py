"""``python -m tests.models`` explores the models to larger bounds than the tests do, in some minutes."""

from __future__ import annotations

import sys
import time

from tests.models import membership, moved_lease, nopaxos, slot_move, takeover
from tests.models.explore import State, explore
from tests.models.slot_move import Bounds

STATES_MAX = 3_000_000


def main() -> int:
    """Returns 1 if a model has a fault, or is too large."""
    moves, rules = slot_move.Rules(), membership.Rules()
    models: dict[str, State] = {
        "one move, a cancellation, three leaders a group": slot_move.initial(moves, Bounds(1, 1, 3, 1, 1)),
        "one move, leaders with two attempts": slot_move.initial(moves, Bounds(1, 1, 2, 2, 1)),
        "two moves, two leaders a group": slot_move.initial(moves, Bounds(2, 0, 2, 1, 1)),
        "two moves, a cancellation, two leaders a group": slot_move.initial(moves, Bounds(2, 1, 2, 1, 1)),
        "three moves, a cancellation": slot_move.initial(moves, Bounds(3, 1, 1, 1, 1)),
        "a lease during five moves": moved_lease.initial(moved_lease.Rules(), 5, 2),
        "a lease during three moves, for longer": moved_lease.initial(moved_lease.Rules(), 3, 3),
        "a takeover of a lock during five moves": takeover.initial(takeover.Rules(), 5, 2, holds_lock=True),
        "a first write after a takeover": takeover.initial(takeover.Rules(), 5, 0, holds_lock=False),
        "a single voter replaced twice": membership.initial(rules, {0}, {1}, {2}, terms=3, entries=9),
        "one of two voters replaced": membership.initial(rules, {0, 1}, {1, 2}, terms=4, entries=7),
        "one of three voters replaced": membership.initial(rules, {0, 1, 2}, {1, 2, 3}, terms=2, entries=5),
        "NOPaxos, three slots in three views": nopaxos.initial(nopaxos.Rules(), nopaxos.Bounds(2, 3)),
        "NOPaxos, two slots in four views": nopaxos.initial(nopaxos.Rules(), nopaxos.Bounds(3, 2)),
    }
    is_good = True
    for name, state in models.items():
        started = time.monotonic()
        found = explore(state, STATES_MAX)
        outcome = found.fault or ("holds" if found.is_complete else "is too large to finish")
        print(f"{name}: {outcome}, {found.states:,} states in {time.monotonic() - started:.0f} s", flush=True)
        for step in found.trace:
            print(f"    {step}")
        is_good = is_good and found.is_complete and found.fault is None
    return 0 if is_good else 1


if __name__ == "__main__":
    sys.exit(main())
