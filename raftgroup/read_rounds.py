"""ReadIndex rounds (thesis, section 6.4): many reads share one proof that their leader still leads.

The leader numbers the rounds, and never uses a number twice: otherwise an old confirmation could answer a new
read. A round begins after its reads have joined, and records the commit index at its beginning. It is
confirmed by a quorum that answers a heartbeat of this round or a later one.
"""

from __future__ import annotations

from typing import Final

from quorate.raftgroup.types import Index, ReadState

ROUNDS_MAX: Final = 64
"""The maximum number of unconfirmed ReadIndex rounds. Further reads wait, and share the next round."""


class ReadRounds:
    """The ReadIndex rounds of one replica. A round's number, called its context, is never reused while the
    process lives."""

    __slots__ = ("_last_context", "answered", "joining", "lost", "rounds")

    def __init__(self) -> None:
        self._last_context = 0
        self.joining = 0
        """The number (context) of the next ReadIndex round, which reads may still join; 0 if no read is
        waiting."""
        self.rounds: list[tuple[int, Index]] = []
        """The unconfirmed rounds. Each is a pair of the round's number (context) and the commit index at the
        round's beginning."""
        self.answered: list[ReadState] = []
        self.lost: list[int] = []

    def join(self) -> int:
        """Adds a read to the next ReadIndex round, and returns that round's number."""
        if not self.joining:
            self._last_context += 1
            self.joining = self._last_context
        return self.joining

    def begin(self, index: Index) -> int:
        """Begins the ReadIndex round for the waiting reads, with ``index`` as the commit index that they must
        see. Returns the round's number."""
        context = self.joining
        self.rounds.append((context, index))
        self.joining = 0
        return context

    def newest(self) -> int:
        """The number of the newest ReadIndex round that a quorum has not confirmed yet; 0 if there is
        none."""
        return self.rounds[-1][0] if self.rounds else 0

    def confirm(self, context: int) -> None:
        """Records that a quorum has confirmed the ReadIndex round with the number ``context``. Moves that
        round and all earlier ones to ``answered``, so that their reads can be served."""
        rounds = self.rounds
        while rounds and rounds[0][0] <= context:
            self.answered.append(ReadState(*rounds.pop(0)))

    def drop(self) -> None:
        """Drops all unconfirmed ReadIndex rounds, when the leadership is lost."""
        self.lost.extend(context for context, _ in self.rounds)
        self.rounds.clear()
        if self.joining:
            self.lost.append(self.joining)
            self.joining = 0
