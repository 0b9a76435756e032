"""Searches for a linearization of calls, using the algorithm of Wing and Gong (1993) with the improvements of
Lowe (2017).

The search *places* calls one by one into an order. A doubly linked list holds the beginnings and ends of all
calls that are not yet placed. Any call that begins before the first end in the list may be placed next. A
*configuration* is the set of placed calls plus the resulting state. The search remembers the configurations
that failed. Calls of unknown outcome never end: they are placed where they help, or not at all. If several
unknown calls have the same effect, the earliest is placed first. The search skips a configuration if it has
already seen one that differs only by having fewer unknown calls.

The search has more shortcuts. It places a read as soon as the read fits. It never overwrites a value that
must still be read and cannot be written again. It tries unknown calls only when it is stuck. Revisions,
tokens and queue deliveries also narrow the interval in which each change can have happened.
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
"""The memory in bytes that one remembered configuration uses, not counting its state and its set of unknown
calls."""


class SearchResult(NamedTuple):
    """The result of a search."""

    order: list[Move]
    """The order that was found. It holds all moves of known outcome, plus the moves of unknown outcome that
    took effect. If there is no complete order, this is the longest partial order."""
    blocked: Move | None
    """The move that cannot follow ``order``; None if ``order`` is complete."""
    undecided: str | None
    """The limit that stopped the search, or None."""
    state: State
    """The state after the moves in ``order``."""
    configurations: int


class _MoveGroup:
    """A group of moves of unknown outcome that have the same effect, sorted by start. The search tracks used
    moves in a bit set, and ``low`` is the position of this group's first bit."""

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
        move_groups: list[_MoveGroup] = []
        low = 0
        for moves in groups.values():
            move_groups.append(_MoveGroup(moves, low))
            low += len(moves)
        self._eager: Final = [one for one in move_groups if not one.is_lazy]
        self._lazy: Final = [one for one in move_groups if one.is_lazy]
        self._any: Final = [one for one in self._lazy if one.gives is None]
        self._groups_by_value: Final[dict[object, list[_MoveGroup]]] = {}
        for move_group in self._lazy:
            if move_group.gives is not None:
                self._groups_by_value.setdefault(move_group.gives, []).append(move_group)

    def choices(self, illegal: Sequence[Move], used: int, before: int) -> Iterator[tuple[Move, int]]:
        """Yields the moves of unknown outcome that are worth trying, each with its bit for the set ``used``.
        Such a move began before line ``before``, and may make one of the ``illegal`` moves possible."""
        for group in (*self._eager, *self._enabling_groups(illegal)):
            index = (used & group.mask).bit_count()
            if index < len(group.moves) and group.moves[index].start < before:
                yield group.moves[index], 1 << (group.low + index)

    def _enabling_groups(self, illegal: Sequence[Move]) -> Sequence[_MoveGroup]:
        if not illegal or not self._lazy:
            return ()
        wanted: set[object] = set()
        for move in illegal:
            if move.effect.wants is None:
                return self._lazy
            wanted |= move.effect.wants
        if self._any and wanted:
            return self._lazy
        groups: list[_MoveGroup] = []
        pending = list(wanted)
        while pending:
            for group in self._groups_by_value.get(pending.pop(), ()):
                groups.append(group)
                if group.wants is None:
                    return self._lazy
                pending += group.wants - wanted
                wanted |= group.wants
        return groups


class _EventList:
    """A doubly linked list of the starts and ends of unplaced moves. Node 2i is the start of move i, and node
    2i + 1 is its end."""

    def __init__(self, musts: Sequence[Move]) -> None:
        self.moves: Final = sorted(musts, key=lambda move: (move.start, move.end or 0))
        self._head: Final = 2 * len(self.moves)
        nodes = sorted(range(self._head), key=self._sort_key)
        self._next: Final = [0] * (self._head + 1)
        self._last: Final = [0] * (self._head + 1)
        for before, after in zip([self._head, *nodes], [*nodes, self._head], strict=True):
            self._next[before] = after
            self._last[after] = before

    def _sort_key(self, node: int) -> tuple[int, int, int]:
        move = self.moves[node >> 1]
        return ((move.end or 0) if node & 1 else move.start, node & 1, node)

    def candidates(self) -> tuple[list[int], Move | None]:
        """Returns the indexes of the moves that may be placed next. Also returns the unplaced move that ends
        first; no move that starts after its end can be next."""
        following = self._next
        indexes: list[int] = []
        node = following[self._head]
        while node != self._head:
            if node & 1:
                if len(indexes) > 1:
                    indexes.sort(key=self._rank)
                return indexes, self.moves[node >> 1]
            indexes.append(node >> 1)
            node = following[node]
        return indexes, None

    def _rank(self, index: int) -> tuple[int, int]:
        move = self.moves[index]
        return move.rank or (move.end or 0, 0)

    def unlink(self, index: int) -> None:
        """Unlinks a move from the list, because it has been placed."""
        following, previous = self._next, self._last
        for node in (2 * index, 2 * index + 1):
            following[previous[node]] = following[node]
            previous[following[node]] = previous[node]

    def put_back(self, index: int) -> None:
        """Restores the move that was removed last."""
        following, previous = self._next, self._last
        for node in (2 * index + 1, 2 * index):
            following[previous[node]] = node
            previous[following[node]] = node


class _Needs:
    """Counts how many of the remaining moves need each value, and how many can still produce it. A *value*
    here is the first item of a state.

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

    def count(self, move: Move, delta: int) -> None:
        """Updates the counts for a move. ``delta`` is 1 to add the move to the remaining moves, and -1 to
        remove it."""
        effect = move.effect
        if effect.gives is not None:
            self._givers[effect.gives] = self._givers.get(effect.gives, 0) + delta
        if move.end is not None and effect.wants is not None and len(effect.wants) == 1:
            (wanted,) = effect.wants
            self._wanted[wanted] = self._wanted.get(wanted, 0) + delta

    def forbids(self, move: Move, before: State, after: State) -> bool:
        """Returns whether placing the move would overwrite a value that is still needed and cannot be
        restored."""
        old_value = before[0]
        if after[0] == old_value or self._givers.get(old_value):
            return False
        wants = move.effect.wants
        is_own_need = move.end is not None and wants is not None and len(wants) == 1 and old_value in wants
        return self._wanted.get(old_value, 0) > is_own_need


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
        self._lines: Final = _EventList(problem.musts)
        self._unknowns: Final = _Unknowns(problem.mays)
        self._needs: Final = _Needs(problem)
        self._initial: Final = problem.initial
        self._prefers_unknown: Final = problem.hurries
        self._is_over: Final = is_over
        self._memory_bytes: Final = memory_bytes
        self._seen: Final[dict[tuple[int, int, State], int | list[int]]] = {}
        self._bytes = 0
        self._turn = 0
        """The number of placed moves that have a ``turn``, which is a known position in the order."""
        self._placed: list[Move] = []
        self._lifted: list[int] = []
        self._best = SearchResult([], None, None, problem.initial, 0)
        self._best_left = len(problem.musts) + 1

    def run(self) -> SearchResult:
        """Runs the search until it finds an order, proves that none exists, or reaches a limit."""
        remaining = len(self._lines.moves)
        frames = [_Frame(self._options(self._initial, 0), self._initial, 0, 0, 0)]
        steps = 0
        while remaining:
            steps += 1
            if steps % CHECK_EVERY == 0 and (reason := self._exceeded_limit()) is not None:
                self._update_best(frames[-1].state, remaining)
                return self._best_result(reason)
            frame = frames[-1]
            option = next(frame.options, None)
            if option is None:
                self._update_best(frame.state, remaining)
                frames.pop()
                if not frames:
                    return self._best_result(None)
                remaining += self._undo()
                continue
            move, index, bit, state = option
            low, mask = (frame.low, frame.mask) if index < 0 else _add_to_bitset(frame.low, frame.mask, index)
            used = frame.used | bit
            if self._needs.is_known and self._needs.forbids(move, frame.state, state):
                continue
            if not self._is_new(low, mask, used, state):
                continue
            if self._needs.is_known:
                self._needs.count(move, -1)
            self._placed.append(move)
            self._lifted.append(index)
            if index >= 0:
                self._lines.unlink(index)
                self._turn += move.turn is not None
                remaining -= 1
            frames.append(_Frame(self._options(state, used), state, low, mask, used))
        return SearchResult(self._placed, None, None, frames[-1].state, len(self._seen))

    def _options(self, state: State, used: int) -> Iterator[tuple[Move, int, int, State]]:
        """Yields a tuple (move, index, bit, next state) for each move that may be placed next. A move of
        unknown outcome has the index -1, and ``bit`` is its bit in the set ``used``. For a move of known
        outcome, ``bit`` is 0."""
        indexes, first = self._lines.candidates()
        moves = self._lines.moves
        illegal = []
        choices = []
        for index in indexes:
            move = moves[index]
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
                yield move, index, 0, states[0]
                return
            else:
                choices.append((move, index, states))
        before = 0 if first is None else first.end or 0
        unknown_first = bool(illegal) and self._prefers_unknown(state)
        if unknown_first:
            yield from self._unknown_options(illegal, used, before, state)
        for move, index, states in choices:
            for after in states:
                yield move, index, 0, after
        if not unknown_first:
            yield from self._unknown_options(illegal, used, before, state)

    def _unknown_options(
        self, illegal: Sequence[Move], used: int, before: int, state: State
    ) -> Iterator[tuple[Move, int, int, State]]:
        for move, bit in self._unknowns.choices(illegal, used, before):
            for after in move.step(state):
                if after != state:
                    yield move, -1, bit, after

    def _is_new(self, low: int, mask: int, used: int, state: State) -> bool:
        """Records the configuration, and returns whether it is new. It does not count as new if the search
        has already reached it with a subset of its unknown calls."""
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
        index = self._lifted.pop()
        if index < 0:
            return 0
        self._lines.put_back(index)
        self._turn -= move.turn is not None
        return 1

    def _update_best(self, state: State, remaining: int) -> None:
        """Records the current order if it is the longest so far."""
        if remaining < self._best_left:
            self._best_left = remaining
            self._best = SearchResult(list(self._placed), self._lines.candidates()[1], None, state, 0)

    def _exceeded_limit(self) -> str | None:
        if self._bytes > self._memory_bytes:
            return "the memory bound was reached"
        return "the time bound was reached" if self._is_over() else None

    def _best_result(self, reason: str | None) -> SearchResult:
        return self._best._replace(undecided=reason, configurations=len(self._seen))


def _add_to_bitset(low: int, mask: int, index: int) -> tuple[int, int]:
    """Adds a move's index to a set stored as (``low``, ``mask``). The set has all indexes below ``low``, and
    ``low + i`` for each bit i of ``mask``."""
    mask |= 1 << (index - low)
    if mask & 1:
        ones = (~mask & (mask + 1)).bit_length() - 1
        return low + ones, mask >> ones
    return low, mask


def search(problem: Problem, seconds: float, memory_mb: float) -> SearchResult:
    """Searches for a linearization, within limits of time and memory."""
    until = monotonic() + seconds
    return Search(problem, lambda: monotonic() > until, int(memory_mb * (1 << 20))).run()
