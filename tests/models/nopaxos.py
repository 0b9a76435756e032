"""A model of NOPaxos with three replicas: the sequencer, no-ops, acknowledgements and view changes.

A view's sequencer stamps either of two tickets at any time, so submissions that are lost, late or repeated
need no steps of their own. Each replica may take the next slot, or never. A view change is one step of two
replicas. The members stay the same.

Replicas have no names: the numbers in a trace are their places in each state's order.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise, permutations
from typing import NamedTuple

FIRST, NO_OP = 0, -1
Log = tuple[tuple[int, int], ...]
"""Each entry's view and ticket, from 1 in each view; or ``FIRST``, or ``NO_OP``."""


class Rules(NamedTuple):
    """The rules of NOPaxos. Without any one of them the model finds a fault."""

    slots_are_given_once: bool = True
    """A sequencer that has lost its counter stamps nothing more in that view."""
    tickets_in_order: bool = True
    """A replica takes only the next ticket from the sequencer."""
    acknowledgements_have_all_no_ops: bool = True
    """A follower's slots count only if it has all of the leader's no-ops."""
    no_ops_replace_entries: bool = True
    """A follower gives up the sequencer's entry for the leader's no-op."""
    syncs_before_answering: bool = True
    """What a replica has acknowledged outlasts a loss of power."""
    commits_from_first_slot: bool = True
    """A leader commits nothing before a majority has its view's first slot."""
    reporters_stop_logging: bool = True
    """A replica that has reported its log takes no part in the former view."""
    majority_reports: bool = True
    """A candidate merges the logs of a majority."""
    newest_view_wins: bool = True
    """Only the logs of the newest view are merged."""
    no_ops_win: bool = True
    """Of these, the one with the last no-op decides up to there."""
    longest_log_continues: bool = True
    """The longest one decides the rest."""


class Bounds(NamedTuple):
    views: int
    slots: int
    """That all sequencers stamp together."""


class Replica(NamedTuple):
    view: int
    log: Log
    stamped: tuple[int, ...] | None = None
    """On a leader: the tickets that its sequencer has stamped, in the order of their slots."""
    ahead: tuple[int, int] = (0, 0)
    """On a leader: a follower's acknowledgement of more than its own log, as a length and a number of no-ops.
    One follower and the leader are a majority."""

    def count(self, kind: int, until: int | None = None) -> int:
        return self.log[:until].count((self.view, kind))


def _firm(log: Log) -> int:
    return max(at for at, (_, ticket) in enumerate(log, start=1) if ticket <= FIRST)


def _order(replica: Replica) -> tuple[object, ...]:
    return replica.view, replica.stamped is not None, replica.log


def _is_alike(one: tuple[int, int], other: tuple[int, int]) -> bool:
    """Tickets are not stored, so a replica tells entries apart by their view and kind."""
    return one[0] == other[0] and min(one[1], 1) == min(other[1], 1)


class Group(NamedTuple):
    rules: Rules
    left: Bounds
    replicas: tuple[Replica, ...]
    committed: Log = ()
    wrong: str | None = None

    def fault(self) -> str | None:
        tickets = [entry for entry in self.committed if entry[1] != NO_OP]
        if any(one >= following for one, following in pairwise(tickets)):
            return "a proposal is committed twice, or out of order"
        return self.wrong

    def is_settled(self) -> bool:
        """Whether the newest leader has committed its whole log."""
        return max(self.replicas, key=_order).log == self.committed

    def steps(self) -> Iterator[tuple[str, Group]]:
        for name, group in self._steps():
            yield name, group._replace(replicas=tuple(sorted(group.replicas, key=_order)))

    def _steps(self) -> Iterator[tuple[str, Group]]:
        for at, leader in enumerate(self.replicas):
            if leader.stamped is not None:
                yield from self._lead(at, leader, leader.stamped)
                for other, follower in enumerate(self.replicas):
                    if other != at and follower.view <= leader.view:
                        yield from self._follow(other, follower, at, leader)
            elif not self.rules.syncs_before_answering and len(leader.log) > 1:
                yield f"{at} loses power", self._with(at, leader._replace(log=leader.log[:-1]))
        if self.left.views:
            for at, other in permutations(range(3), 2):
                yield f"{at} begins a view with {other}", self._change_view(at, other)

    def _with(self, at: int, replica: Replica) -> Group:
        return self._replace(replicas=(*self.replicas[:at], replica, *self.replicas[at + 1 :]))

    def _next(self, replica: Replica, stamped: tuple[int, ...]) -> tuple[int, bool] | None:
        """The ticket in the replica's next slot, and whether it may log it."""
        slot = len(replica.log) - replica.log.index((replica.view, FIRST)) - 1
        if slot >= len(stamped):
            return None
        is_next = stamped[slot] == slot + 1 - replica.count(NO_OP)
        return stamped[slot], is_next or not self.rules.tickets_in_order

    def _lead(self, at: int, leader: Replica, stamped: tuple[int, ...]) -> Iterator[tuple[str, Group]]:
        if self.left.slots:
            spent = self._replace(left=self.left._replace(slots=self.left.slots - 1))
            for ticket in (1, 2):
                longer = leader._replace(stamped=(*stamped, ticket))
                yield f"{at}'s ticket {ticket} is stamped", spent._with(at, longer)
        if stamped and not self.rules.slots_are_given_once:
            yield f"{at}'s sequencer forgets", self._with(at, leader._replace(stamped=stamped[:-1]))
        if (found := self._next(leader, stamped)) is not None:
            for ticket in (NO_OP, found[0])[: 1 + found[1]]:
                logged = leader._replace(log=(*leader.log, (leader.view, ticket)))
                yield f"{at} logs {ticket}", self._count(at, logged, *leader.ahead)

    def _count(self, at: int, leader: Replica, length: int, no_ops: int) -> Group:
        """The leader commits what it can by a follower's acknowledgement."""
        ahead = (length, no_ops) if length > len(leader.log) else (0, 0)
        group = self._with(at, leader._replace(ahead=ahead))
        log = leader.log[:length]
        if no_ops != leader.count(NO_OP, length) and self.rules.acknowledgements_have_all_no_ops:
            return group
        if not leader.count(FIRST, length) and self.rules.commits_from_first_slot:
            return group
        if any(one != other for one, other in zip(log, self.committed, strict=False)):
            return group._replace(wrong="two entries are committed in one slot")
        return group._replace(committed=max(log, self.committed, key=len))

    def _follow(self, at: int, own: Replica, led_by: int, leader: Replica) -> Iterator[tuple[str, Group]]:
        log, same = own.log, 0
        while same < min(len(log), len(leader.log)) and (
            _is_alike(log[same], leader.log[same])
            or (not self.rules.no_ops_replace_entries and leader.log[same] == (log[same][0], NO_OP))
        ):
            same += 1
        if log[:same] != leader.log[:same]:
            yield f"{at} compares", self._replace(wrong="a follower takes another log for its leader's")
        if same < len(leader.log):
            copied = Replica(leader.view, leader.log[: same + 1])
            yield f"{at} copies slot {same + 1}", self._with(at, copied)
        if own.view == leader.view:
            found = self._next(own, leader.stamped or ()) if own.count(FIRST) else None
            if found is not None and found[1]:
                yield f"{at} logs {found[0]}", self._with(at, Replica(own.view, (*log, (own.view, found[0]))))
            length = len(log) if own.count(FIRST) else same
            yield f"{at} acknowledges {length}", self._count(led_by, leader, length, own.count(NO_OP))

    def _change_view(self, at: int, other: int) -> Group:
        rules, view = self.rules, 1 + max(one.view for one in self.replicas)
        logs = [self.replicas[one].log for one in (at, other)[: 1 + rules.majority_reports]]
        if rules.newest_view_wins:
            logs = [log for log in logs if log[-1][0] == max(one[-1][0] for one in logs)]
        merged = max(logs, key=_firm if rules.no_ops_win else len)
        if rules.longest_log_continues:
            merged += max(logs, key=len)[len(merged) :]
        group = self._with(at, Replica(view, (*merged, (view, FIRST)), ()))
        if rules.reporters_stop_logging:
            group = group._with(other, Replica(view, self.replicas[other].log))
        if merged[: len(self.committed)] != self.committed:
            group = group._replace(wrong="a new view lacks a committed entry")
        return group._replace(left=self.left._replace(views=self.left.views - 1))


def initial(rules: Rules, bounds: Bounds) -> Group:
    """Three replicas in view 1, which the first one leads. ``bounds.views`` more may follow."""
    log = ((1, FIRST),)
    return Group(rules, bounds, (Replica(1, log, ()), Replica(1, log), Replica(1, log)), log)
