"""A model of the lease under which a client holds a lock, while the lock's slot moves between two groups
again and again, and joins the client's registration in each.

The lock is not released before the last time that the client was promised. Exactly-once rests on the same: a
client whose lease has not run out relies on its row in the slot.

The client is registered with both groups. It may learn of a new map late, or miss versions. Keepalives, JOINs
and their answers may be late or lost. The client ends a registration as soon as its lease has run out. All
clocks are the same here: the product takes care of different ones by a margin.

A *punctual* client is one whose messages arrive: time passes only while it has nothing left to do. It must
lose nothing, and always be able to get there.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

TIMEOUT = 2
"""How long a lease lasts."""

SERVED, FROZEN, ACTIVE, PUBLISHED = range(4)
"""The steps of a move. After the last one the source releases the slot, and the next move may begin."""


class Rules(NamedTuple):
    """The rules of leases in moved slots. Without any one of them the model finds a fault."""

    frozen_is_not_confirmed: bool = True
    """If a registration has rows in frozen slots, a confirmation counts only once the client's map shows that
    they have left."""
    outdated_map_is_not_confirmed: bool = True
    """Likewise with rows in slots that left after the version of the client's map."""
    client_compares_epochs: bool = True
    """A client that sees a slot in the same group, but with another epoch, knows that it has to join."""
    row_waits_for_join: bool = True
    """A row that arrives does not pass to the client's registration before the client asks for that."""
    join_waits_for_later_lease: bool = True
    """The client asks only when the registration's lease lasts at least as long as the slot's."""
    late_answer_counts_not: bool = True
    """The answer to a JOIN does not revive a lease that has run out."""


def _with(pair: tuple[int, ...], at: int, value: int) -> tuple[int, ...]:
    return (value, pair[1]) if at == 0 else (pair[0], value)


class Lease(NamedTuple):
    rules: Rules
    moves_max: int
    end: int
    """When the model's time ends."""
    is_punctual: bool
    now: int = 0
    moves: int = 0
    """The moves that are released. A version of the map is also the slot's epoch in it."""
    step: int = SERVED
    expires: tuple[int, ...] = (TIMEOUT, TIMEOUT)
    """By group: when it may end the client's registration; 0 once that has ended."""
    left_at: tuple[int, ...] = (0, 0)
    """By group: the version by which a row of that registration left."""
    inherited: int = 0
    """When the row expires while it waits for a JOIN; 0 while a registration has it."""
    is_held: bool = True
    """Whether the lock is the client's in the slot's rows."""
    known: int = 0
    """The version of the client's map."""
    trusted: tuple[int, ...] = (TIMEOUT, TIMEOUT)
    """By group: until when the client trusts its registration."""
    unjoined: int = 0
    """Until when the client trusts the row that has to join; 0 if it has."""
    promised: int = TIMEOUT
    asked: int = -1
    """The epoch of the last JOIN that was sent."""
    joined: int = -1
    """The epoch of the last JOIN that was answered with OK."""
    keepalive: int = 0
    """When the last one was sent, to both groups; 0 if none is on its way."""
    confirmed: tuple[int, ...] = (0, 0)
    """By group: until when its last confirmation lets the client trust, while that is on its way."""
    needed: tuple[int, ...] = (0, 0)
    """By group: the version of the map that the client must have before that confirmation counts."""

    @property
    def version(self) -> int:
        return self.moves + (self.step == PUBLISHED)

    @property
    def epoch(self) -> int:
        """That of the slot's present rows. Its group is the epoch modulo 2."""
        return self.moves + (self.step >= ACTIVE)

    @property
    def believed(self) -> int:
        """Until when the client believes that it holds the lock."""
        return self.unjoined or self.trusted[self.known % 2]

    def fault(self) -> str | None:
        if self.now < self.promised and not self.is_held:
            return "the lock was released before the time that its holder was promised"
        if self.is_punctual and self.now >= self.believed:
            return "a client whose messages arrive has lost its lock"
        return None

    def is_settled(self) -> bool:
        return self.now == self.end

    def steps(self) -> Iterator[tuple[str, Lease]]:
        for name, after in (*self._time(), *self._move(), *self._groups(), *self._client()):
            is_longer = after.believed > max(after.promised, after.now)
            yield name, after._replace(promised=after.believed) if is_longer else after

    def _time(self) -> Iterator[tuple[str, Lease]]:
        is_idle = self.step == SERVED and self.known == self.version and not self.unjoined
        is_idle = is_idle and min(self.trusted) == self.now + TIMEOUT
        if self.now < self.end and (is_idle or not self.is_punctual):
            now = self.now + 1
            keepalive = self.keepalive if self.keepalive + TIMEOUT > now else 0
            yield "a second passes", self._replace(now=now, keepalive=keepalive)

    def _move(self) -> Iterator[tuple[str, Lease]]:
        source, target = self.moves % 2, 1 - self.moves % 2
        if self.step == SERVED and self.moves < self.moves_max:
            yield f"group {source + 1} freezes the slot", self._replace(step=FROZEN)
        elif self.step == FROZEN:
            yield f"group {source + 1} thaws the slot", self._replace(step=SERVED)
            active = self._replace(step=ACTIVE, inherited=self.now + TIMEOUT)
            if not self.inherited:
                active = active._replace(left_at=_with(self.left_at, source, self.moves + 1))
            if not self.rules.row_waits_for_join and self.expires[target]:
                active = active._replace(inherited=0, expires=_with(self.expires, target, self.now + TIMEOUT))
            yield f"group {target + 1} activates the slot", active
        elif self.step == ACTIVE:
            yield "group 0 publishes the new map", self._replace(step=PUBLISHED)
        elif self.step == PUBLISHED:
            yield f"group {source + 1} releases the slot", self._replace(step=SERVED, moves=self.moves + 1)

    def _groups(self) -> Iterator[tuple[str, Lease]]:
        owner = self.epoch % 2
        for group, expires in enumerate(self.expires):
            if expires and self.now >= min(expires, self.trusted[group]):
                is_held = self.is_held and (group != owner or self.inherited > 0)
                ended = self._replace(expires=_with(self.expires, group, 0), is_held=is_held)
                yield f"the registration in group {group + 1} ends", ended
        if self.is_held and 0 < self.inherited <= self.now:
            yield "the row expires", self._replace(is_held=False)
        if self.epoch == self.asked and self.step != FROZEN and self.expires[owner]:
            yield f"group {owner + 1} gets the JOIN", self._replace(inherited=0, joined=self.epoch)
        for group, expires in enumerate(self.expires):
            if expires and self.keepalive:
                sent = self.keepalive
                after = self._replace(expires=_with(self.expires, group, self.now + TIMEOUT))
                if sent + TIMEOUT > self.trusted[group]:
                    needed = self._needed(group)
                    after = after._replace(
                        confirmed=_with(self.confirmed, group, sent + TIMEOUT),
                        needed=_with(self.needed, group, needed if needed > self.known else 0),
                    )
                yield f"group {group + 1} gets the keepalive of {sent}", after

    def _needed(self, group: int) -> int:
        if group == self.moves % 2 and self.step != SERVED:
            had_row = not self.inherited if self.step == FROZEN else self.left_at[group] > self.moves
            if had_row:
                return self.moves + 1 if self.rules.frozen_is_not_confirmed else 0
        return self.left_at[group] if self.rules.outdated_map_is_not_confirmed else 0

    def _client(self) -> Iterator[tuple[str, Lease]]:
        group = self.known % 2
        if self.known < self.version:
            has_moved = self.rules.client_compares_epochs or self.version % 2 != group
            unjoined = self.believed if has_moved else self.unjoined
            yield f"the client gets map {self.version}", self._replace(known=self.version, unjoined=unjoined)
        for at, until in enumerate(self.confirmed):
            if self.now < self.trusted[at] < until and self.known >= self.needed[at]:
                renewed = self._replace(trusted=_with(self.trusted, at, until))
                renewed = renewed._replace(needed=_with(self.needed, at, 0))
                text = f"group {at + 1} confirms the lease until {until}"
                yield text, renewed._replace(confirmed=_with(self.confirmed, at, 0))
        if self.now:
            yield "the client sends a keepalive", self._replace(keepalive=self.now)
        if not self.unjoined or self.now >= self.trusted[group]:
            return
        is_later = self.trusted[group] >= self.unjoined or not self.rules.join_waits_for_later_lease
        if self.now < self.unjoined and is_later:
            yield "the client sends a JOIN", self._replace(asked=self.known)
        if self.joined == self.known and (self.now < self.unjoined or not self.rules.late_answer_counts_not):
            yield "the client gets the answer to its JOIN", self._replace(unjoined=0)


def initial(rules: Rules, moves: int, end: int, *, is_punctual: bool = False) -> Lease:
    """The client holds the lock in the first group."""
    return Lease(rules, moves, end, is_punctual)
