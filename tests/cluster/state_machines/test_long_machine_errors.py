"""User code chooses the text of a state machine's errors. However long it is, the nodes keep serving."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate import CommandRefused, blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.primitives.errors import Code
from quorate.primitives.wire.limits import NODE_FRAME_BYTES_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.records import encode_answer, encode_batch_answer, shorten_errors
from tests.helpers.nodeprocess import Cluster, a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
MODULE = f"""import quorate

def refuse(characters={NODE_FRAME_BYTES_MAX}):
    raise quorate.CommandRefused("€" * characters)

class Wordy(quorate.StateMachine, version=1):
    @quorate.command
    def write(self, *characters):
        refuse(*characters)

    @quorate.command
    def write_later(self):
        self.after(0, self.write)

    @quorate.query
    def read(self):
        refuse()

class Wordy2(Wordy, version=2):
    def from_1(self):
        refuse()
"""


def check_that_long_reasons_are_cut(cluster: Cluster, folder: Path) -> None:
    """Starts the nodes, and makes user code refuse in each place where it can."""
    (folder / "wordy.py").write_text(MODULE, encoding="utf-8")
    fitting = "€" * (VALUE_BYTES_MAX // 3)
    cluster.log_level = "warning"
    cluster.start(*NAMES, more=["--machine", "wordy"], folder=folder)
    cluster.wait_until_ready(*NAMES)
    with blocking.connect(cluster.url(), session_timeout=GUARD_S, call_timeout=GUARD_S) as client:
        machine = client.machine("any", kind="Wordy:1")
        machine.call("write_later")
        (failed,) = wait_until(lambda: list(machine.failed()))
        for call in (
            lambda: machine.call("write"),
            lambda: machine.ask("read"),
            lambda: machine.retry(failed.id),
            lambda: client.machine("any", kind="Wordy:2").upgrade(),
        ):
            with pytest.raises(CommandRefused) as refused:
                call()
            assert str(refused.value).endswith(f"{fitting}… (cut from {3 * NODE_FRAME_BYTES_MAX} bytes)")
        with pytest.raises(CommandRefused) as refused:
            machine.call("write", len(fitting))
        assert str(refused.value).endswith(fitting)
    logs = "".join(node.said() for node in cluster.nodes.values())
    assert "Wordy.write" in logs and len(logs) < VALUE_BYTES_MAX


def test_a_reason_larger_than_a_frame_is_cut_wherever_it_arises(tmp_path: Path) -> None:
    with a_cluster(tmp_path, groups=1) as cluster:
        check_that_long_reasons_are_cut(cluster, tmp_path)


def test_only_the_long_errors_of_a_batch_are_cut() -> None:
    long_text = b"x" * (VALUE_BYTES_MAX + 1)
    kept = [encode_answer(Code.OK, 1, long_text), encode_answer(Code.REFUSED, 2, b"short")]
    refusal = encode_answer(Code.REFUSED, 3, long_text)
    cut = refusal[:-1] + f"… (cut from {len(long_text)} bytes)".encode()
    assert shorten_errors(encode_batch_answer([*kept, refusal, *kept])) == encode_batch_answer(
        [*kept, cut, *kept]
    )
