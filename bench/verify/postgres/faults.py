"""The faults that can be injected into a cluster on PostgreSQL. Each function injects one fault, and then
heals it."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from random import Random
from typing import Final, NamedTuple

from quorate.bench.harness.launcher import wait_until
from quorate.bench.verify.postgres.site import Site
from quorate.router.blocking.client import connect

TAKEOVER: Final = r"this process is active"
REPAIR: Final = r"the database had lost (\d+) records"
"""``TAKEOVER`` and ``REPAIR`` are regular expressions for lines in the processes' logs."""


def _wait_or_race_takeover(site: Site, random: Random, active: int) -> None:
    """Usually waits until another process has taken over. One time in three, it instead returns at about the
    moment of the takeover, so that healing the fault races with the takeover."""
    if random.randrange(3):
        site.processes.active(besides=active)
        time.sleep(random.uniform(0.0, 2.0))
    else:
        time.sleep(random.uniform(1.8, 2.3))


def _end(site: Site, random: Random, active: int, stop_signal: signal.Signals) -> None:
    code = site.processes.end(active, stop_signal)
    if stop_signal == signal.SIGTERM and code:
        raise RuntimeError(f"p{active} exited with code {code} after TERM")
    time.sleep(random.uniform(0.0, 3.0))
    site.start(active)


def kill(site: Site, random: Random, active: int) -> None:
    """Kills the active process, and starts it again."""
    _end(site, random, active, signal.SIGKILL)


def term(site: Site, random: Random, active: int) -> None:
    """Stops the active process by TERM, and starts it again."""
    _end(site, random, active, signal.SIGTERM)


def freeze(site: Site, random: Random, active: int) -> None:
    """Freezes the active process."""
    process = site.processes.running[active].process
    process.send_signal(signal.SIGSTOP)
    _wait_or_race_takeover(site, random, active)
    process.send_signal(signal.SIGCONT)


def drop(site: Site, random: Random, active: int) -> None:
    """Ends each connection from the active process to the database. Clients still reach the process."""
    site.relays[active].drop()
    _wait_or_race_takeover(site, random, active)
    site.relays[active].heal()


def black_hole(site: Site, random: Random, active: int) -> None:
    """Holds back all bytes between the active process and the database, and delivers them late."""
    site.relays[active].hold()
    _wait_or_race_takeover(site, random, active)
    site.relays[active].heal()


def lost_answers(site: Site, random: Random, active: int) -> None:
    """Drops several of the database's responses to the active process. The database still commits what the
    process sends. Each dropped response closes the connection, except the last one, which leaves the
    connection open and silent."""
    relay = site.relays[active]
    for remaining in reversed(range(random.randint(3, 8))):
        time.sleep(random.uniform(0.05, 0.4))
        before = relay.lost_answers

        def has_lost_answer(before: int = before, then_end: bool = bool(remaining)) -> bool:
            # Repeat this on each poll, since the process may have had no connection yet.
            relay.lose_answers(then_end=then_end)
            return relay.lost_answers > before

        wait_until(has_lost_answer, "an answer is lost")
    time.sleep(3.0)


def crash(site: Site, random: Random, active: int) -> None:
    """Crashes PostgreSQL and starts it again. Sometimes the active process dies with it."""
    site.server.stop(signal.SIGQUIT)
    if random.randrange(2):
        kill(site, random, active)
    else:
        time.sleep(random.uniform(0.0, 3.0))
    site.server.start()


def sync_failover(site: Site, random: Random, active: int) -> None:
    """Promotes a synchronous replica while commits wait for it. Sometimes the active process dies, too."""
    replica = site.add_replica(is_synchronous=True)
    time.sleep(random.uniform(0.5, 1.5))
    site.replication.hold()
    time.sleep(random.uniform(0.0, 3.0))
    dies = random.randrange(2)
    if dies:
        site.processes.end(active, signal.SIGKILL)
    site.fail_over(replica)
    if dies:
        site.start(active)


def async_failover(site: Site, random: Random, active: int) -> None:
    """Promotes a replica that lacks some acknowledged records. Then waits until the active process has sent
    those records again."""
    replica, repairs = site.add_replica(is_synchronous=False), len(site.logged(REPAIR))
    site.replication.hold()
    time.sleep(random.uniform(1.0, 2.5))
    site.fail_over(replica)
    wait_until(lambda: len(site.logged(REPAIR)) > repairs, "the active process has sent lost records again")


def kill_pooler(site: Site, random: Random, active: int) -> None:
    """Kills pgbouncer, and starts it again."""
    if site.pooler is None:
        raise RuntimeError("this site has no pgbouncer")
    site.pooler.close()
    time.sleep(random.uniform(0.0, 3.0))
    site.pooler.start()


def churn(site: Site, random: Random, active: int) -> None:
    """Writes until the journal has deleted all its current records, and then vacuums the tables."""
    newest = site.server.sql("SELECT max(seq) FROM quorate.journal")
    with connect(site.processes.url) as client:

        def is_deleted() -> bool:
            for _ in range(5):
                client.value("churn").set(os.urandom(1_000_000))
            return site.server.sql(f"SELECT min(seq) > {newest} FROM quorate.journal") == "t"

        wait_until(is_deleted, "the journal has deleted its records")
    site.server.sql("VACUUM quorate.journal, quorate.processes")


Fault = Callable[[Site, Random, int], None]
"""A function that injects and heals a fault. Its last argument is the number of the active process. Raises
RuntimeError."""


class Theme(NamedTuple):
    """The set of faults for an episode, and the setup that they need."""

    faults: tuple[Fault, ...]
    options: tuple[str, ...] = ()
    """Command-line options for all processes."""
    is_pooled: bool = False


SERVER_FAULTS: Final = (crash, sync_failover, async_failover)
"""Faults of the PostgreSQL server, which unavoidably disturb its other users."""
_PROCESS_FAULTS: Final = (kill, term, freeze, drop, black_hole, lost_answers)
THEMES: Final = {
    "kill": Theme((kill,)),
    "term": Theme((term,)),
    "freeze": Theme((freeze,)),
    "drop": Theme((drop,)),
    "black-hole": Theme((black_hole,)),
    "lost-answers": Theme((lost_answers,)),
    "churn": Theme((churn,)),
    "pgbouncer": Theme((*_PROCESS_FAULTS, crash, kill_pooler), is_pooled=True),
    "crash": Theme((crash,)),
    "sync-failover": Theme((sync_failover,), ("--database-failover", "lossless")),
    "async-failover": Theme((async_failover,)),
    "mixed": Theme((*_PROCESS_FAULTS, churn, crash, async_failover)),
}
