"""User code chooses the text of a state machine's errors. However long it is, the nodes keep serving."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate import CommandRefused, blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.primitives.wire.limits import NODE_FRAME_BYTES_MAX, VALUE_BYTES_MAX
from tests.helpers.nodeprocess import a_cluster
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


def test_a_reason_larger_than_a_frame_is_cut_wherever_it_arises(tmp_path: Path) -> None:
    (tmp_path / "wordy.py").write_text(MODULE, encoding="utf-8")
    fitting = "€" * (VALUE_BYTES_MAX // 3)
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.log_level = "warning"
        cluster.start(*NAMES, more=["--machine", "wordy"], folder=tmp_path)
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
