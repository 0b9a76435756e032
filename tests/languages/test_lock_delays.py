"""A lock whose time runs out while a Go or Java session moves stays closed for its delay."""

import signal

import pytest

import quorate.testing
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
TIMEOUT_S = 10


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def command(request, tmp_path_factory):
    return interpreter(request.param, tmp_path_factory.mktemp("program"))


@pytest.mark.parametrize("releases", [False, True], ids=["kept", "released too late"])
def test_a_lock_that_is_lost_in_a_move_stays_closed_for_its_delay(command, tmp_path, releases):
    with quorate.testing.cluster(1, groups=1, grpc=True) as cluster:
        program, (node,) = Program(command, cluster.grpc_url, launcher(tmp_path), TIMEOUT_S), cluster.nodes
        try:
            timely, lost = (
                program.client("lock", name, delay=3600)("acquire") for name in ("timely", "lost")
            )
            assert timely("release") is True
            # Shortly before the lease's renewal, the grant has much less time left than the session.
            wait_until(lambda: lost("remaining") < 0.75 * TIMEOUT_S * 1e9)
            program.process.send_signal(signal.SIGSTOP)
            node.kill()
            node.start().wait()
            node.freeze()
            program.process.send_signal(signal.SIGCONT)
            lost("await_loss")
            release = lost.begin("release") if releases else None
            node.thaw()
            assert release is None or release.result(GUARD_S) is False
            with cluster.blocking_client() as other:
                wait_until(lambda: other.lock("lost").holder() is None)
                assert other.lock("lost").try_acquire() is None
                assert other.lock("timely").try_acquire() is not None
        finally:
            program.kill()
