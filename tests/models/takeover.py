"""A model of a takeover, while a slot moves between two groups and the previous client keeps sending.

Each client has one write, which it repeats at any time. No write is applied twice, and an acknowledged one is
applied. The previous client has no effect in a group whose answer has counted. The new client adopts the
program's lock, and that lock's lease lasts at least until the promised time.

The new client may learn of a map late, or miss versions. An answer to TAKE_OVER may be lost, or arrive after
any number of maps. The previous client always has the newest map, and never gives up. The session has the
same number in both groups, which is the worst case. ``moved_lease.py`` covers keepalives, and the lease
during a JOIN.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple, TypeVar

from tests.models.moved_lease import ACTIVE, FROZEN, PUBLISHED, SERVED, TIMEOUT

T = TypeVar("T")


class Rules(NamedTuple):
    """The rules of takeovers. Without any one of them the model finds a fault."""

    take_over_fences: bool = True
    """TAKE_OVER renames the session, and the group refuses the earlier id."""
    group_fences_arriving_rows: bool = True
    """Rows that arrive in a fenced group are renamed."""
    arriving_rows_fence_group: bool = True
    """Renamed rows fence the group in which they arrive."""
    frozen_is_not_answered: bool = True
    """A group lists nothing while the session has rows in a frozen slot."""
    answer_needs_map_of_departures: bool = True
    """An answer counts only if the client's map shows all rows that have left the group."""
    answer_needs_map_of_arrivals: bool = True
    """Likewise with the rows that have arrived and joined the registration."""
    strays_are_asked_again: bool = True
    """If a slot leaves a group before its answer has counted, the client asks the slot's new group again."""
    strays_need_later_request: bool = True
    """An answer covers a stray only if the client asked after it learned of the stray's latest move."""
    take_over_renews: bool = True
    """The leader renews the session's leases when the record arrives."""
    generations_name_rows_differently: bool = True
    """The new client begins a row under an incarnation that no earlier generation uses."""


class Row(NamedTuple):
    """What the session has in the slot."""

    generation: int
    incarnation: int
    last: int = 0
    is_inherited: bool = False
    expires: int = 0
    """When the lease of the program's lock ends; 0 in a row without that lock."""


class Found(NamedTuple):
    """An answer to TAKE_OVER."""

    sent: int
    left_at: int
    epoch: int
    rows: tuple[Row, ...]
    asked_with: int
    """The version of the client's map when it made the request."""


def _with(items: tuple[T, ...], at: int, value: T) -> tuple[T, ...]:
    return (*items[:at], value, *items[at + 1 :])


def _renamed(rows: tuple[Row, ...]) -> tuple[Row, ...]:
    return tuple(row._replace(generation=1) for row in rows)


class Takeover(NamedTuple):
    rules: Rules
    moves_max: int
    end: int
    """When the model's time ends."""
    rows: tuple[Row, ...]
    """In the group that has activated the slot last."""
    promised: int
    now: int = 0
    moves: int = 0
    """The moves that are released. A version of the map is also the slot's epoch in it."""
    step: int = SERVED
    copy: tuple[Row, ...] = ()
    """The rows at the freeze: first those that the target has staged, then those that the source keeps."""
    fences: tuple[bool, ...] = (False, False)
    """By group: whether it refuses the previous client."""
    left_at: tuple[int, ...] = (0, 0)
    """By group: the version by which a row of the session left."""
    answers: tuple[Found | None, ...] = (None, None)
    known: int = 0
    """The version of the new client's map."""
    counted: tuple[bool, ...] = (False, False)
    """By group: whether an answer has counted."""
    is_stray: bool = False
    incarnation: int = 0
    sequence: int = 0
    """That of the new client's write; 0 until it has adopted or begun a row."""
    has_lock: bool = False
    applied: tuple[int, ...] = (0, 0)
    """By generation: how often its write was applied."""
    is_acknowledged: bool = False
    """Whether the new client has got an answer to its write."""
    is_late: bool = False
    """Whether the previous client has had an effect in a group whose answer had counted."""

    @property
    def version(self) -> int:
        return self.moves + (self.step == PUBLISHED)

    @property
    def epoch(self) -> int:
        """That of ``rows``. Their group is the epoch modulo 2."""
        return self.moves + (self.step >= ACTIVE)

    @property
    def is_taken_over(self) -> bool:
        return all(self.counted) and not self.is_stray and self.step == SERVED and self.known == self.version

    def fault(self) -> str | None:
        if max(self.applied) > 1:
            return "a write was applied twice"
        if self.is_acknowledged and not self.applied[1]:
            return "an acknowledged write was lost"
        if self.is_late:
            return "the previous client had an effect after the group's answer counted"
        if any(0 < row.expires < self.promised for row in self.rows):
            return "the lock can be released before the time that the program was promised"
        if self.is_taken_over and self.promised and not self.has_lock:
            return "the takeover has missed the program's lock"
        return None

    def is_settled(self) -> bool:
        return self.is_taken_over and self.is_acknowledged

    def steps(self) -> Iterator[tuple[str, Takeover]]:
        if self.now < self.end:
            yield "a second passes", self._replace(now=self.now + 1)
        yield from self._move()
        yield from self._previous_client()
        yield from self._new_client()
        for group in (0, 1):
            if not self.counted[group] or (self.is_stray and group == self.known % 2):
                for asked_with in {max(self.known - 1, 0), self.known}:  # The request may be late, too.
                    yield f"group {group + 1} applies TAKE_OVER", self._take_over(group, asked_with)
            if (found := self.answers[group]) is not None:
                yield f"the answer of group {group + 1} arrives", self._answered(group, found)

    def _move(self) -> Iterator[tuple[str, Takeover]]:
        source, target = self.moves % 2, 1 - self.moves % 2
        if self.step == SERVED and self.moves < self.moves_max:
            yield f"group {source + 1} freezes the slot", self._replace(step=FROZEN, copy=self.rows)
        elif self.step == FROZEN:
            yield f"group {source + 1} thaws the slot", self._replace(step=SERVED, copy=())
            yield f"group {target + 1} activates the slot", self._activate(target)
        elif self.step == ACTIVE:
            yield "group 0 publishes the new map", self._replace(step=PUBLISHED)
        elif self.step == PUBLISHED:
            left_at = _with(self.left_at, source, self.version) if self.copy else self.left_at
            released = self._replace(step=SERVED, moves=self.moves + 1, copy=(), left_at=left_at)
            yield f"group {source + 1} releases the slot", released

    def _activate(self, target: int) -> Takeover:
        expires, fences = self.now + TIMEOUT, self.fences
        rows = tuple(row._replace(is_inherited=True, expires=row.expires and expires) for row in self.copy)
        if self.rules.arriving_rows_fence_group and any(row.generation for row in rows):
            fences = _with(fences, target, True)
        if self.rules.group_fences_arriving_rows and fences[target]:
            rows = _renamed(rows)
        return self._replace(step=ACTIVE, rows=rows, copy=self.rows, fences=fences)

    def _take_over(self, group: int, asked_with: int) -> Takeover:
        rules, after = self.rules, self
        is_owner, is_source = group == self.epoch % 2, self.step != SERVED and group == self.moves % 2
        rows = self.rows if is_owner else self.copy if is_source else ()
        if rules.take_over_renews:
            rows = tuple(row._replace(expires=row.expires and self.now + TIMEOUT) for row in rows)
        if rules.take_over_fences:
            rows, after = _renamed(rows), after._replace(fences=_with(self.fences, group, True))
        if is_owner:
            after = after._replace(rows=rows)
        if is_source and rows and rules.frozen_is_not_answered:
            return after
        found = Found(self.now, self.left_at[group], self.epoch if is_owner else self.moves, rows, asked_with)
        return after._replace(answers=_with(self.answers, group, found))

    def _answered(self, group: int, found: Found) -> Takeover:
        rules, after = self.rules, self._replace(answers=_with(self.answers, group, None))
        has_joined = any(not row.is_inherited for row in found.rows)
        if rules.answer_needs_map_of_departures and found.left_at > self.known:
            return after
        if rules.answer_needs_map_of_arrivals and has_joined and found.epoch != self.known:
            return after
        for row in found.rows:
            is_new = not self.counted[group] or (row.is_inherited and self.is_stray)
            if is_new and not after.sequence and found.epoch == self.known:
                after = after._replace(incarnation=row.incarnation, sequence=row.last + 1)
                if row.expires:
                    after = after._replace(has_lock=True, promised=max(self.promised, found.sent + TIMEOUT))
        is_current = found.asked_with == self.known or not rules.strays_need_later_request
        is_stray = self.is_stray and not (group == self.known % 2 and is_current)
        return after._replace(counted=_with(self.counted, group, True), is_stray=is_stray)

    def _find(self, generation: int, incarnation: int) -> int:
        """Returns the index of a row, or that of the next new row."""
        names = [row[:2] for row in self.rows]
        return [*names, (generation, incarnation)].index((generation, incarnation))

    def _write(self, writer: int, at: int, row: Row, sequence: int) -> Takeover:
        is_next = sequence == row.last + 1
        applied = _with(self.applied, writer, self.applied[writer] + is_next)
        return self._replace(
            rows=_with(self.rows, at, row._replace(last=row.last + is_next)), applied=applied
        )

    def _previous_client(self) -> Iterator[tuple[str, Takeover]]:
        group, at = self.epoch % 2, self._find(0, 0)
        if self.step in (FROZEN, ACTIVE) or (at == len(self.rows) and self.fences[group]):
            return
        row = self.rows[at] if at < len(self.rows) else Row(0, 0)
        if row.is_inherited and not self.fences[group]:
            joined = row._replace(is_inherited=False)
            yield "the previous client joins its row", self._replace(rows=_with(self.rows, at, joined))
        if not row.last:
            written = self._write(0, at, row, 1)._replace(is_late=self.counted[group])
            yield f"group {group + 1} applies the previous client's write", written

    def _new_client(self) -> Iterator[tuple[str, Takeover]]:
        rules, group = self.rules, self.known % 2
        if self.known < self.version:
            is_stray = self.is_stray or (rules.strays_are_asked_again and not self.counted[group])
            mapped = self._replace(known=self.version, is_stray=is_stray)
            yield f"the new client gets map {self.version}", mapped
        if not self.counted[group]:
            return
        if not self.sequence and not self.is_stray:
            begun = self._replace(incarnation=int(rules.generations_name_rows_differently), sequence=1)
            yield "the new client numbers its write", begun
        if self.sequence and self.known == self.epoch and self.step != FROZEN and not self.is_acknowledged:
            generation = int(rules.take_over_fences)
            at = self._find(generation, self.incarnation)
            row = self.rows[at] if at < len(self.rows) else Row(generation, self.incarnation)
            written = self._write(1, at, row._replace(is_inherited=False), self.sequence)
            yield f"group {group + 1} gets the new client's write, and the answer is lost", written
            if written.rows[at].last >= self.sequence:
                yield (
                    f"group {group + 1} answers the new client's write",
                    written._replace(is_acknowledged=True),
                )


def initial(rules: Rules, moves: int, end: int, *, holds_lock: bool) -> Takeover:
    """The slot is in the first group. Without the lock, the session has no row there."""
    rows = (Row(0, 0, expires=TIMEOUT),) if holds_lock else ()
    return Takeover(rules, moves, end, rows, TIMEOUT if holds_lock else 0)
