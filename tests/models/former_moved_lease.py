"""A model of the lease under which a client holds a lock, while the lock's slot moves to another group and
back, in a cluster below level 8: the slot brings a registration of its own.

While the client believes that it holds the lock, its registration there lives. Exactly-once rests on the
same: a client whose lease has not run out takes "unknown session" from the slot's new owner for "nothing was
applied".

The client registered with the first group, and uses other slots there, too. It may learn of a new map late,
or miss one version. Keepalives and their confirmations may be late or lost. All clocks are the same here: the
product takes care of different ones by a margin.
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
    """A group does not confirm a registration with rows in frozen slots."""
    outdated_map_is_not_confirmed: bool = True
    """Nor one with rows in slots that left after the version of the client's map."""
    client_compares_epochs: bool = True
    """A client that sees a slot in the same group, but with another epoch, knows that its registration
    moved."""


class Keepalive(NamedTuple):
    group: int
    is_moved: bool
    """Whether it names the registration by its number in the slot."""
    version: int
    sent: int
    covers: bool
    """Whether the client relies on it for the lock."""


class Lease(NamedTuple):
    rules: Rules
    moves_max: int
    end: int
    """When the model's time ends."""
    now: int = 0
    moves: int = 0
    """The moves that are released, and so the version of the map, unless the present one is published."""
    step: int = SERVED
    own: int = 0
    """When the first group last heard of the client's own registration."""
    moved: int | None = None
    """When the owner last heard of the registration that came with the slot. None before the first move."""
    has_ended: bool = False
    """Whether the client's own registration has ended."""
    is_held: bool = True
    """Whether the lock is the client's in the slot's rows."""
    known: int = 0
    """The version of the client's map."""
    believed: int = TIMEOUT
    """Until when the client believes that it holds the lock."""
    keepalives: frozenset[Keepalive] = frozenset()
    confirmed: frozenset[int] = frozenset()
    """When the keepalives were sent whose confirmations are on their way, and which cover the lock."""

    @property
    def version(self) -> int:
        return self.moves + (self.step == PUBLISHED)

    def fault(self) -> str | None:
        if self.now < self.believed and not self.is_held:
            return "the client believes that it holds a lock that was released"
        return None

    def is_settled(self) -> bool:
        return self.now == self.end

    def steps(self) -> Iterator[tuple[str, Lease]]:
        if self.now < self.end:
            now = self.now + 1
            keepalives = frozenset(
                keepalive for keepalive in self.keepalives if keepalive.sent + TIMEOUT > now
            )
            confirmed = frozenset(sent for sent in self.confirmed if sent + TIMEOUT > now)
            yield "a second passes", self._replace(now=now, keepalives=keepalives, confirmed=confirmed)
        yield from self._move()
        yield from self._expire()
        yield from self._client()
        for keepalive in self.keepalives:
            following = self._heard(keepalive)
            if following is not self:
                yield f"group {keepalive.group + 1} gets the {keepalive}", following

    def _move(self) -> Iterator[tuple[str, Lease]]:
        source = self.moves % 2 + 1
        if self.step == SERVED and self.moves < self.moves_max:
            yield f"group {source} freezes the slot", self._replace(step=FROZEN)
        elif self.step == FROZEN:
            lives = self.moves > 0 or not self.has_ended
            yield f"group {source} thaws the slot", self._replace(step=SERVED, is_held=self.is_held and lives)
            active = self._replace(step=ACTIVE, moved=self.now, is_held=self.is_held and lives)
            yield f"group {3 - source} activates the slot", active
        elif self.step == ACTIVE:
            yield "group 0 publishes the new map", self._replace(step=PUBLISHED)
        elif self.step == PUBLISHED:
            yield f"group {source} releases the slot", self._replace(step=SERVED, moves=self.moves + 1)

    def _expire(self) -> Iterator[tuple[str, Lease]]:
        """Ends registrations of which their groups have not heard. That releases nothing in frozen slots."""
        if not self.has_ended and self.now >= self.own + TIMEOUT:
            is_own = self.moves == 0 and self.step == SERVED
            ended = self._replace(has_ended=True, is_held=self.is_held and not is_own)
            yield "the client's own registration ends", ended
        if (
            self.moved is not None
            and self.is_held
            and self.now >= self.moved + TIMEOUT
            and self.step != FROZEN
        ):
            yield "the moved registration ends", self._replace(is_held=False)

    def _client(self) -> Iterator[tuple[str, Lease]]:
        if self.known < self.version:
            yield f"the client gets map {self.version}", self._replace(known=self.version)
        for sent in self.confirmed:
            if self.now < self.believed < sent + TIMEOUT:
                yield f"the client gets the confirmation for {sent}", self._replace(believed=sent + TIMEOUT)
        owner = self.known % 2
        is_moved = self.known > 0 if self.rules.client_compares_epochs else owner != 0
        sent = {Keepalive(0, False, self.known, self.now, not is_moved)}
        if is_moved:
            sent.add(Keepalive(owner, True, self.known, self.now, True))
        if self.now < self.believed and not self.keepalives.issuperset(sent):
            yield (
                f"the client sends keepalives with map {self.known}",
                self._replace(keepalives=self.keepalives | sent),
            )

    def _heard(self, keepalive: Keepalive) -> Lease:
        source = self.moves % 2
        serving = 1 - source if self.step >= ACTIVE else source
        is_frozen = self.step != SERVED and keepalive.group == source and self.rules.frozen_is_not_confirmed
        if keepalive.is_moved:
            if self.moved is None or not self.is_held or (keepalive.group != serving and not is_frozen):
                return self
            after = self if is_frozen and self.step != FROZEN else self._replace(moved=self.now)
        else:
            if self.has_ended:
                return self
            after = self._replace(own=self.now)
            is_frozen = is_frozen and self.moves == 0
            if self.moves and not keepalive.version and self.rules.outdated_map_is_not_confirmed:
                return after
        if is_frozen or not keepalive.covers:
            return after
        return after._replace(confirmed=after.confirmed | {keepalive.sent})


def initial(rules: Rules, moves: int, end: int) -> Lease:
    """The client holds the lock in the first group."""
    return Lease(rules, moves, end)
