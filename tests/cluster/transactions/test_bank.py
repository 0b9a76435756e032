"""The bank on real processes: transactions across groups under faults, and backups under that load.

The tests run on all three back ends. They pause and kill client processes, one of release 1.3. Each backup
under load must restore to whole transfers, with all that were acknowledged before it.
"""

import json
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from random import Random

import pytest
import trio

from quorate import connect
from quorate.bench.harness.launcher import CODE, Child, child_environment
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.verify.checker.books import Booking
from quorate.bench.verify.streams.trio_runtime import TrioRuntime
from quorate.bench.verify.workloads.bank import BankWorkload, Branch
from quorate.bench.verify.world.attempts import find_leftover_rows
from quorate.ops.backups.restoring import BackupScan
from tests.cluster.transactions import teller
from tests.compat.former import VERSIONS, take_former_release
from tests.helpers import databases
from tests.helpers.chance import SEED
from tests.helpers.devprocess import ROOT, free_port, quorate
from tests.helpers.hanging_disks import hanging_while
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
PROGRESS = 5
"""Transfers that each client must complete during or after a fault."""


def run(*arguments, url=None):
    done = quorate(*map(str, arguments), url=url, timeout=5 * GUARD_S)  # Moves take long on a busy host.
    assert done.returncode == 0, done.stderr
    return done.stdout


class Journal:
    """The calls of one client, which it may still be writing."""

    def __init__(self, path):
        self.path, self._read, self._calls = path, 0, {}
        path.touch()

    def calls(self):
        with self.path.open("rb") as file:
            file.seek(self._read)
            for line in file.read().split(b"\n")[:-1]:
                at, call = json.loads(line)
                self._calls[at] = Booking(**call)
                self._read += len(line) + 1
        return [*self._calls.values()]


def transfers_in(*journals):
    return {call.amount for one in journals for call in one.calls() if call.amount and call.ended_ms}


def unfinished(backup):
    """The reservations, decisions and parked timers in a backup."""
    return [*find_leftover_rows(key for _, rows in BackupScan(backup).steps() for key, _ in rows)]


async def with_client(url, use):
    with trio.fail_after(GUARD_S):
        async with connect(url) as client:
            return await use(client)


async def take_locks(client):
    """Waits until a paused holder has lost its locks."""
    return [await (await lock.acquire()).release() for lock in Branch(client, "bank").locks.values()]


class Bank:
    """Two clients of today and one of release 1.3, each in a process."""

    def __init__(self, stack, url, folder):
        self.stack, self.url, self.folder = stack, url, folder
        self.journals, self.running, self.backups = [], {}, {}
        old = take_former_release(folder / "old", VERSIONS["1.3"])
        for path in ("bench", "primitives/exception_groups.py"):  # Today's workload, and what it imports.
            (old / path).symlink_to(ROOT / path)
        for code in (old, CODE, CODE):
            self.start(code)
        self.go_on()

    def start(self, code=CODE):
        path = self.folder / f"teller-{len(self.journals)}.jsonl"
        self.journals.append(journal := Journal(path))
        number = SEED % 100 * 10 + len(self.journals)
        command = [sys.executable, "-P", teller.__file__, self.url, str(number), path]
        child = Child(command, path.with_suffix(".log"), stdin=subprocess.PIPE, env=child_environment(code))
        self.stack.enter_context(child.process)
        self.stack.callback(child.end, signal.SIGKILL)
        self.running[journal] = child

    def go_on(self):
        """Waits until each running client has made progress."""
        goals = {journal: len(transfers_in(journal)) + PROGRESS for journal in self.running}

        def behind():
            assert not [one.said() for one in self.running.values() if one.process.poll() is not None]
            return [journal.path for journal, goal in goals.items() if len(transfers_in(journal)) < goal]

        wait_until(lambda: not behind(), state=behind)

    def save(self):
        path = self.folder / f"{len(self.backups)}.backup"
        self.backups[path] = transfers_in(*self.journals)
        run("snapshot", "save", path, url=self.url)

    def pause_holder(self):
        """Stops a client in the middle of a fenced transfer."""
        journal, child = self.running.popitem()

        def is_caught():
            child.process.send_signal(signal.SIGSTOP)
            if any(one.checked and not (one.ended_ms or one.is_refused) for one in journal.calls()[-3:]):
                return True
            child.process.send_signal(signal.SIGCONT)
            return False

        wait_until(is_caught)
        return journal, child

    def disturb_clients(self):
        journal, child = self.pause_holder()
        self.save()
        self.go_on()
        assert all(trio.run(with_client, self.url, take_locks))
        child.process.send_signal(signal.SIGCONT)
        self.running[journal] = child
        self.go_on()
        self.pause_holder()[1].end(signal.SIGKILL)
        self.start()
        self.save()
        self.go_on()

    def double_groups(self):
        run("group", "add", 2, url=self.url)
        self.go_on()
        self.save()

    def left(self):
        path = self.folder / "last.backup"
        path.unlink(missing_ok=True)
        run("snapshot", "save", path, url=self.url)
        return unfinished(path)

    def judge(self):
        for child in self.running.values():
            child.process.stdin.close()
        for child in self.running.values():
            assert child.wait(GUARD_S) == 0, child.said()
        bank = BankWorkload()
        bank.calls.extend(call for journal in self.journals for call in journal.calls())
        trio.run(with_client, self.url, lambda client: bank.finish(client, TrioRuntime(Random(SEED))))
        wait_until(lambda: not self.left(), state=self.left)
        assert all(bank.counts[what] for what in ("fenced transfer", "audit", "refused", "unknown"))
        assert any(map(unfinished, self.backups)), "no backup has met a transaction"
        for backup, acknowledged in self.backups.items():
            with restored(backup) as url:
                books, _ = trio.run(with_client, url, lambda client: Branch(client, bank.name).books())
            assert [*books.find_imbalances()] == [], backup
            assert acknowledged <= books.receipts.keys(), backup


@contextmanager
def restored(backup):
    data, address = backup.with_suffix(".data"), f"127.0.0.1:{free_port(1)}"
    run("snapshot", "restore", "--lock-wait=0", backup, data, "--name", "n1")
    node = NodeProcess(["--name", "n1", "--data", str(data), "--listen", address], backup.with_suffix(".log"))
    try:
        node.wait_until_ready()
        yield f"quorate://{address}"
    finally:
        node.end()


@pytest.mark.parametrize("ordering", ["raft", "nopaxos"])
def test_the_bank_and_its_backups_are_right_under_faults(ordering, tmp_path):
    options, hang = ["--ordering", ordering], tmp_path / "hang"
    with a_cluster(tmp_path, groups=2) as cluster, ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in hanging_while(hang).items():
                patch.setenv(name, value)
            cluster.start("n1", more=options)
        cluster.start("n2", "n3", more=options)
        cluster.wait_until_ready(*cluster.names)
        stack.callback(hang.unlink, missing_ok=True)
        bank = Bank(stack, cluster.url(), tmp_path)
        bank.disturb_clients()

        run("group", "move-leader", 1, "n1", url=bank.url)
        hang.touch()
        bank.go_on()
        hang.unlink()
        bank.save()

        run("group", "move-leader", 2, "n2", url=bank.url)
        cluster.kill("n2")
        bank.go_on()
        bank.save()
        cluster.kill("n1", "n3")
        cluster.start(*cluster.names, more=options)
        cluster.wait_until_ready(*cluster.names)
        bank.go_on()

        bank.double_groups()
        bank.judge()
        run("status", "--hashes", url=bank.url)


def test_the_bank_and_its_backups_are_right_on_postgres(tmp_path):
    with (
        databases.a_server() as server,
        databases.a_cluster(server.url, tmp_path) as cluster,
        ExitStack() as stack,
    ):
        cluster.start(0)
        cluster.start(1)
        bank = Bank(stack, cluster.url, tmp_path)
        bank.disturb_clients()
        cluster.end(cluster.active(), signal.SIGKILL)
        bank.go_on()
        bank.double_groups()
        bank.judge()
