"""Searches for a linearization of calls, using the algorithm of Wing and Gong (1993) with the improvements of
Lowe (2017).

A doubly linked list has the beginnings and ends of all calls that are not placed. Every call that begins
before the first end in the list may be next. The search remembers configurations (the placed calls and the
state) that failed. Calls of unknown outcome never end: they are placed where they help, or not at all. Of
unknown calls with the same effect, the earliest is placed first. A configuration is no better than one with
the same known calls and fewer unknown ones.

The search also places a read as soon as it fits, never overwrites a value that is still to be read and cannot
be written again, and tries unknown calls only where it is stuck. Revisions, tokens and deliveries narrow when
a change can have happened.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from time import monotonic
from typing import Final, NamedTuple

from quorate.bench.verify.checker.moves import Move, Problem, State, freeze

CHECK_EVERY: Final = 1024
"""The number of steps between reads of the clock."""
CONFIGURATION_BYTES: Final = 350
"""The bytes that a remembered configuration uses, not counting its state and its set of unknown calls."""


class Found(NamedTuple):
    """The result of a search."""

    order: list[Move]
    """The order found: all moves of known outcome, plus those of unknown outcome that took effect. If there
    is no complete order, the longest partial one."""
    blocked: Move | None
    """The move that cannot follow ``order``; None if ``order`` is complete."""
    undecided: str | None
    """The limit that stopped the search, or None."""
    state: State
    """The state after the moves in ``order``."""
    configurations: int


class _Class:
    """Moves of unknown outcome with the same effect, sorted by start. ``low`` is the group's first bit in the
    bit set of used moves."""

    __slots__ = ("gives", "is_lazy", "low", "mask", "moves", "wants")

    def __init__(self, moves: list[Move], low: int) -> None:
        self.moves: Final = moves
        self.low: Final = low
        self.mask: Final = ((1 << len(moves)) - 1) << low
        self.gives: Final = moves[0].effect.gives
        self.wants: Final = moves[0].effect.wants
        self.is_lazy: Final = moves[0].effect.lazy


class _Unknowns:
    """Holds the moves of unknown outcome, and selects those that are worth trying."""

    def __init__(self, mays: Sequence[Move]) -> None:
        groups: dict[object, list[Move]] = {}
        for move in sorted(mays, key=lambda move: move.start):
            group = (move.call.op, freeze(move.call.args)) if move.effect.alike else move.call.line
            groups.setdefault(group, []).append(move)
        classes: list[_Class] = []
        low = 0
        for moves in groups.values():
            classes.append(_Class(moves, low))
            low += len(moves)
        self._eager: Final = [one for one in classes if not one.is_lazy]
        self._lazy: Final = [one for one in classes if one.is_lazy]
        self._any: Final = [one for one in self._lazy if one.gives is None]
        self._giving: Final[dict[object, list[_Class]]] = {}
        for one in self._lazy:
            if one.gives is not None:
                self._giving.setdefault(one.gives, []).append(one)

    def choices(self, illegal: Sequence[Move], used: int, before: int) -> Iterator[tuple[Move, int]]:
        """Yields the moves of unknown outcome that began before line ``before`` and may make one of the
        ``illegal`` moves possible. Each comes with its bit for the set ``used``."""
        for one in (*self._eager, *self._helpful(illegal)):
            at = (used & one.mask).bit_count()
            if at < len(one.moves) and one.moves[at].start < before:
                yield one.moves[at], 1 << (one.low + at)

    def _helpful(self, illegal: Sequence[Move]) -> Sequence[_Class]:
        if not illegal or not self._lazy:
            return ()
        wanted: set[object] = set()
        for move in illegal:
            if move.effect.wants is None:
                return self._lazy
            wanted |= move.effect.wants
        if self._any and wanted:
            return self._lazy
        found: list[_Class] = []
        left = list(wanted)
        while left:
            for one in self._giving.get(left.pop(), ()):
                found.append(one)
                if one.wants is None:
                    return self._lazy
                left += one.wants - wanted
                wanted |= one.wants
        return found


class _Lines:
    """A doubly linked list of the starts and ends of unplaced moves. Node 2i is the start of move i, and node
    2i + 1 is its end."""

    def __init__(self, musts: Sequence[Move]) -> None:
        self.moves: Final = sorted(musts, key=lambda move: (move.start, move.end or 0))
        self._head: Final = 2 * len(self.moves)
        nodes = sorted(range(self._head), key=self._place)
        self._next: Final = [0] * (self._head + 1)
        self._last: Final = [0] * (self._head + 1)
        for before, after in zip([self._head, *nodes], [*nodes, self._head], strict=True):
            self._next[before] = after
            self._last[after] = before

    def _place(self, node: int) -> tuple[int, int, int]:
        move = self.moves[node >> 1]
        return ((move.end or 0) if node & 1 else move.start, node & 1, node)

    def candidates(self) -> tuple[list[int], Move | None]:
        """Returns the indexes of the moves that may be placed next, and the move with the earliest end, which
        rules out every move that starts later."""
        following = self._next
        found: list[int] = []
        node = following[self._head]
        while node != self._head:
            if node & 1:
                if len(found) > 1:
                    found.sort(key=self._rank)
                return found, self.moves[node >> 1]
            found.append(node >> 1)
            node = following[node]
        return found, None

    def _rank(self, at: int) -> tuple[int, int]:
        move = self.moves[at]
        return move.rank or (move.end or 0, 0)

    def lift(self, at: int) -> None:
        """Removes a placed move."""
        following, last = self._next, self._last
        for node in (2 * at, 2 * at + 1):
            following[last[node]] = following[node]
            last[following[node]] = last[node]

    def put_back(self, at: int) -> None:
        """Restores the move that was removed last."""
        following, last = self._next, self._last
        for node in (2 * at + 1, 2 * at):
            following[last[node]] = node
            last[following[node]] = node


class _Needs:
    """Counts the values (first items of a state) that the remaining moves need, and the moves that can still
    produce each value.

    An order cannot succeed if it overwrites a needed value and no move can restore it.
    """

    def __init__(self, problem: Problem) -> None:
        self._wanted: Final[dict[object, int]] = {}
        self._givers: Final[dict[object, int]] = {}
        moves = [*problem.musts, *problem.mays]
        changes = [move.effect for move in moves if move.effect.changes]
        self.is_known: Final = bool(changes) and all(effect.gives is not None for effect in changes)
        if self.is_known:
            for move in moves:
                self.count(move, 1)

    def count(self, move: Move, by: int) -> None:
        """Adds a remaining move (1) or removes it (-1)."""
        effect = move.effect
        if effect.gives is not None:
            self._givers[effect.gives] = self._givers.get(effect.gives, 0) + by
        if move.end is not None and effect.wants is not None and len(effect.wants) == 1:
            (wanted,) = effect.wants
            self._wanted[wanted] = self._wanted.get(wanted, 0) + by

    def forbids(self, move: Move, before: State, after: State) -> bool:
        """Returns whether placing the move would overwrite a value that is still needed and cannot be
        restored."""
        left = before[0]
        if after[0] == left or self._givers.get(left):
            return False
        wants = move.effect.wants
        mine = move.end is not None and wants is not None and len(wants) == 1 and left in wants
        return self._wanted.get(left, 0) > mine


class _Frame(NamedTuple):
    """A frame of the search stack: a configuration on the path to the current one."""

    options: Iterator[tuple[Move, int, int, State]]
    state: State
    low: int
    mask: int
    used: int


class Search:
    """One search for a linearization. ``is_over`` returns True when the time is up."""

    def __init__(self, problem: Problem, is_over: Callable[[], bool], memory_bytes: int) -> None:
        self._lines: Final = _Lines(problem.musts)
        self._unknowns: Final = _Unknowns(problem.mays)
        self._needs: Final = _Needs(problem)
        self._initial: Final = problem.initial
        self._hurries: Final = problem.hurries
        self._is_over: Final = is_over
        self._memory_bytes: Final = memory_bytes
        self._seen: Final[dict[tuple[int, int, State], int | list[int]]] = {}
        self._bytes = 0
        self._turn = 0
        """The number of placed moves whose order is known."""
        self._placed: list[Move] = []
        self._lifted: list[int] = []
        self._best = Found([], None, None, problem.initial, 0)
        self._best_left = len(problem.musts) + 1

    def run(self) -> Found:
        """Runs the search until it finds an order, proves that none exists, or reaches a limit."""
        left = len(self._lines.moves)
        frames = [_Frame(self._options(self._initial, 0), self._initial, 0, 0, 0)]
        steps = 0
        while left:
            steps += 1
            if steps % CHECK_EVERY == 0 and (reason := self._bound()) is not None:
                self._note(frames[-1].state, left)
                return self._found(reason)
            frame = frames[-1]
            option = next(frame.options, None)
            if option is None:
                self._note(frame.state, left)
                frames.pop()
                if not frames:
                    return self._found(None)
                left += self._undo()
                continue
            move, at, bit, state = option
            low, mask = (frame.low, frame.mask) if at < 0 else _with(frame.low, frame.mask, at)
            used = frame.used | bit
            if self._needs.is_known and self._needs.forbids(move, frame.state, state):
                continue
            if not self._is_new(low, mask, used, state):
                continue
            if self._needs.is_known:
                self._needs.count(move, -1)
            self._placed.append(move)
            self._lifted.append(at)
            if at >= 0:
                self._lines.lift(at)
                self._turn += move.turn is not None
                left -= 1
            frames.append(_Frame(self._options(state, used), state, low, mask, used))
        return Found(self._placed, None, None, frames[-1].state, len(self._seen))

    def _options(self, state: State, used: int) -> Iterator[tuple[Move, int, int, State]]:
        """Yields each move that may be next, with its index (-1 if its outcome is unknown), its bit for the
        set ``used`` (0 if its outcome is known), and the state after it."""
        found, first = self._lines.candidates()
        moves = self._lines.moves
        illegal = []
        choices = []
        for at in found:
            move = moves[at]
            if move.turn is not None and move.turn != self._turn:
                continue
            states = move.step(state)
            if not states:
                illegal.append(move)
            elif (not move.effect.changes and states[0] == state) or (
                move.effect.at_once and len(states) == 1
            ):
                # This move never changes the state, or is marked ``at_once``, so place it without trying
                # alternatives.
                yield move, at, 0, states[0]
                return
            else:
                choices.append((move, at, states))
        before = 0 if first is None else first.end or 0
        is_hurried = bool(illegal) and self._hurries(state)
        if is_hurried:
            yield from self._unknown(illegal, used, before, state)
        for move, at, states in choices:
            for after in states:
                yield move, at, 0, after
        if not is_hurried:
            yield from self._unknown(illegal, used, before, state)

    def _unknown(
        self, illegal: Sequence[Move], used: int, before: int, state: State
    ) -> Iterator[tuple[Move, int, int, State]]:
        for move, bit in self._unknowns.choices(illegal, used, before):
            for after in move.step(state):
                if after != state:
                    yield move, -1, bit, after

    def _is_new(self, low: int, mask: int, used: int, state: State) -> bool:
        """Records the configuration, and returns whether it is new. It is not new if it was seen before with
        the same unknown calls, or a subset of them."""
        key = (low, mask, state)
        known = self._seen.get(key)
        if known is None:
            self._seen[key] = used
            self._bytes += CONFIGURATION_BYTES + sys.getsizeof(state) + sys.getsizeof(used)
            return True
        if isinstance(known, int):
            if known & used == known:
                return False
            self._seen[key] = [used] if used & known == used else [known, used]
        else:
            if any(one & used == one for one in known):
                return False
            known[:] = [one for one in known if one & used != used]
            known.append(used)
        self._bytes += sys.getsizeof(used) + 16
        return True

    def _undo(self) -> int:
        """Removes the last move; returns 1 if its outcome was known."""
        move = self._placed.pop()
        if self._needs.is_known:
            self._needs.count(move, 1)
        at = self._lifted.pop()
        if at < 0:
            return 0
        self._lines.put_back(at)
        self._turn -= move.turn is not None
        return 1

    def _note(self, state: State, left: int) -> None:
        """Records the current order if it is the longest so far."""
        if left < self._best_left:
            self._best_left = left
            self._best = Found(list(self._placed), self._lines.candidates()[1], None, state, 0)

    def _bound(self) -> str | None:
        if self._bytes > self._memory_bytes:
            return "the memory bound was reached"
        return "the time bound was reached" if self._is_over() else None

    def _found(self, reason: str | None) -> Found:
        return self._best._replace(undecided=reason, configurations=len(self._seen))


def _with(low: int, mask: int, at: int) -> tuple[int, int]:
    """Adds a move's index to a set stored as (``low``, ``mask``). The set has all indexes below ``low``, and
    ``low + i`` for each bit i of ``mask``."""
    mask |= 1 << (at - low)
    if mask & 1:
        ones = (~mask & (mask + 1)).bit_length() - 1
        return low + ones, mask >> ones
    return low, mask


def search(problem: Problem, seconds: float, memory_mb: float) -> Found:
    """Searches for a linearization, within limits of time and memory."""
    until = monotonic() + seconds
    return Search(problem, lambda: monotonic() > until, int(memory_mb * (1 << 20))).run()
