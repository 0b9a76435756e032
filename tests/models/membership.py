"""A model of how a group replaces its voters through joint consensus, while leaders change and replicas lag.

Every replica is there from the start, with an empty log and the group's first membership: that is also the
state of one that its node creates late, from an old state of group 0. An election or a round of replication
is one step. A replica that missed it may get its part later or never, so messages that are late or lost need
no steps of their own.

A membership takes effect when it is applied. They are numbered: 0 is the first one, 1 the joint one that
leads to the next, 2 the next, and so on.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import NamedTuple

Voters = frozenset[int]


class Entry(NamedTuple):
    term: int
    begins: int = 0
    """The membership that it begins, or 0."""
    under: int = 0
    """The membership that its leader had applied."""


class Rules(NamedTuple):
    """The rules of membership. Without any one of them the model finds a fault."""

    joint: bool = True
    """Between two memberships, majorities of both decide."""
    one_change_at_a_time: bool = True
    """A leader begins a change only after it has applied the last one."""
    campaigns_after_applying: bool = True
    """A replica stands for election only after it has applied all that it knows to be committed."""
    commit_is_saved_with_entries: bool = True
    """After a restart a replica knows at least the commit index that came with its last entries."""
    removed_stays_removed: bool = True
    """A replica that was destroyed, or lost its disk, never returns under its id."""
    destroyed_once_known: bool = True
    """Replicas are destroyed only after the new voters have committed an entry that their leader appended
    after it had applied the new membership. So a majority of them knows it, and needs no votes of destroyed
    replicas."""
    learners_do_not_count: bool = True
    """An entry is committed by voters alone."""


class Replica(NamedTuple):
    term: int = 0
    log: tuple[Entry, ...] = ()
    commit: int = 0
    """How many entries it knows to be committed. It has applied them."""
    has: tuple[int, ...] | None = None
    """On a leader: how many entries each replica has acknowledged."""
    is_gone: bool = False

    @property
    def membership(self) -> int:
        return membership_at(self.log, self.commit)

    @property
    def position(self) -> tuple[int, int]:
        """How complete the log is: a replica votes for no other with a lower position."""
        return (self.log[-1].term if self.log else 0, len(self.log))


def membership_at(log: tuple[Entry, ...], applied: int) -> int:
    return max((entry.begins for entry in log[:applied]), default=0)


class Setting(NamedTuple):
    rules: Rules
    voters: tuple[Voters, ...]
    """The memberships, one after the other."""
    terms: int
    entries: int
    """The greatest length of a log."""


class Group(NamedTuple):
    setting: Setting
    replicas: tuple[Replica, ...]
    committed: tuple[Entry, ...] = ()
    """Everything that any leader has committed."""
    conflict: str = ""
    removed: int = 0
    """The membership whose former voters may be destroyed."""

    def fault(self) -> str | None:
        return self.conflict or None

    def is_settled(self) -> bool:
        last = 2 * len(self.setting.voters) - 2
        return any(
            replica.term == self.setting.terms
            or len(replica.log) == self.setting.entries
            or (replica.has is not None and replica.membership == last)
            for replica in self.replicas
        )

    def halves(self, membership: int) -> tuple[Voters, ...]:
        """The sets of voters of which majorities are needed."""
        voters = self.setting.voters
        now = voters[membership // 2]
        if membership % 2 == 0:
            return (now,)
        return (
            (now, voters[membership // 2 + 1]) if self.setting.rules.joint else (voters[membership // 2 + 1],)
        )

    def steps(self) -> Iterator[tuple[str, Group]]:
        for number, replica in enumerate(self.replicas):
            if replica.is_gone:
                if not self.setting.rules.removed_stays_removed:
                    yield f"{number} is created again", self._with({number: Replica()})
                continue
            yield from self._elections(number, replica)
            if replica.has is not None:
                yield from self._leader(number, replica, replica.has)
            if self._has_left(number):
                yield f"{number} is destroyed", self._with({number: Replica(is_gone=True)})
            if not self.setting.rules.commit_is_saved_with_entries and replica.commit:
                yield f"{number} restarts", self._with({number: replica._replace(commit=0, has=None)})

    def _has_left(self, number: int) -> bool:
        """Whether a replica is a former voter, and so may be destroyed. One that is still to come is not."""
        *former, now = self.setting.voters[: self.removed // 2 + 1]
        return number not in now and any(number in voters for voters in former)

    def _with(self, changes: dict[int, Replica]) -> Group:
        replicas = tuple(changes.get(number, replica) for number, replica in enumerate(self.replicas))
        return self._replace(replicas=replicas)

    def _elections(self, number: int, replica: Replica) -> Iterator[tuple[str, Group]]:
        """All ways in which a replica can win an election, each with as few votes as it needs."""
        term = replica.term + 1
        if term > self.setting.terms:
            return
        applied = [replica.commit]
        if not self.setting.rules.campaigns_after_applying:
            applied = list(range(replica.commit + 1))
        for memberships in {membership_at(replica.log, at) for at in applied}:
            halves = self.halves(memberships)
            voters = frozenset().union(*halves)
            if number not in voters:
                continue
            granting = [
                voter
                for voter in sorted(voters - {number})
                if not (other := self.replicas[voter]).is_gone
                and other.term < term
                and other.position <= replica.position
            ]
            for votes in _quorums(halves, number, granting):
                changes = {voter: self.replicas[voter]._replace(term=term, has=None) for voter in votes}
                log = (*replica.log, Entry(term, 0, replica.membership))
                if len(log) <= self.setting.entries:
                    has = tuple(len(log) if other == number else 0 for other in range(len(self.replicas)))
                    changes[number] = replica._replace(term=term, log=log, has=has)
                    yield f"{number} leads term {term} with votes of {sorted(votes)}", self._with(changes)

    def _leader(self, number: int, leader: Replica, has: tuple[int, ...]) -> Iterator[tuple[str, Group]]:
        for other, follower in enumerate(self.replicas):
            if other == number or follower.is_gone or follower.term > leader.term:
                continue
            commit = max(follower.commit, min(leader.commit, len(leader.log)))
            after = Replica(leader.term, leader.log, commit)
            if after != follower or has[other] != len(leader.log):
                acknowledged = leader._replace(has=(*has[:other], len(leader.log), *has[other + 1 :]))
                yield f"{other} gets the log of {number}", self._with({other: after, number: acknowledged})
        yield from self._commit(number, leader, has)
        if len(leader.log) == self.setting.entries:
            return
        rules, last = self.setting.rules, 2 * len(self.setting.voters) - 2
        membership, begun = leader.membership, membership_at(leader.log, len(leader.log))
        if membership % 2 == 0 and leader.log[-1].under < membership:
            yield f"{number} appends an entry", self._append(number, leader, has, 0)
        if begun < last and (begun == membership or not rules.one_change_at_a_time):
            yield f"{number} begins membership {begun + 1}", self._append(number, leader, has, begun + 1)

    def _append(self, number: int, leader: Replica, has: tuple[int, ...], begins: int) -> Group:
        log = (*leader.log, Entry(leader.term, begins, leader.membership))
        return self._with(
            {number: leader._replace(log=log, has=(*has[:number], len(log), *has[number + 1 :]))}
        )

    def _commit(self, number: int, leader: Replica, has: tuple[int, ...]) -> Iterator[tuple[str, Group]]:
        rules, halves = self.setting.rules, self.halves(leader.membership)
        if rules.learners_do_not_count:
            reached = min(
                sorted((has[voter] for voter in half), reverse=True)[len(half) // 2] for half in halves
            )
        else:
            reached = sorted(has, reverse=True)[len(halves[0]) // 2]
        if reached <= leader.commit or leader.log[reached - 1].term != leader.term:
            return
        committed = leader.log[:reached]
        shared = min(reached, len(self.committed))
        conflict = ""
        if committed[:shared] != self.committed[:shared]:
            conflict = f"{number} commits other entries than an earlier leader"
        after = leader._replace(commit=reached)
        membership, removed = after.membership, self.removed
        if membership % 2 == 0:
            if committed[-1].under == membership or not rules.destroyed_once_known:
                removed = max(removed, membership)
            if number not in self.setting.voters[membership // 2]:
                after = after._replace(has=None)
        yield (
            f"{number} commits {reached} entries",
            self._with({number: after})._replace(
                committed=max(committed, self.committed, key=len), conflict=conflict, removed=removed
            ),
        )


def _quorums(halves: tuple[Voters, ...], candidate: int, granting: list[int]) -> Iterator[frozenset[int]]:
    """The smallest sets of votes that win, beside the candidate's own."""
    found: list[frozenset[int]] = []
    for size in range(len(granting) + 1):
        for votes in map(frozenset, combinations(granting, size)):
            wins = all(len(half & (votes | {candidate})) > len(half) // 2 for half in halves)
            if wins and not any(smaller <= votes for smaller in found):
                found.append(votes)
                yield votes


def initial(rules: Rules, *voters: set[int], terms: int = 2, entries: int = 4) -> Group:
    """A new group with the first voters. It will have the others one after the other."""
    count = max(max(one) for one in voters) + 1
    setting = Setting(rules, tuple(map(frozenset, voters)), terms, entries)
    return Group(setting, (Replica(),) * count)
