"""A client lets nodes hold its routine keepalives, and risks no lease by that."""

import pytest

from quorate.router.session.settings import KEEPALIVE_DELAY_MS, SessionSettings
from tests.helpers.router_driver import Driver, idle_holder
from tests.helpers.router_model import ModelCluster


class Held(Driver):
    """Its replies come as late as the client allows, and at a multiple of that time."""

    def _reply(self, connection, data):
        patience_ms = self.cluster.patiences[-1] if self.cluster.patiences else 0
        reply = super()._reply
        self.at(-self.now_ms % patience_ms if patience_ms else 0, lambda: reply(connection, data))


@pytest.mark.parametrize("timeout_ms", [1000, 5900, 6000, 10_000, 60_000])
def test_a_held_keepalive_leaves_a_lease_no_shorter_than_a_prompt_one(timeout_ms):
    settings = SessionSettings(timeout_ms=timeout_ms)
    for start_ms in range(0, KEEPALIVE_DELAY_MS, 40):
        driver = Held(ModelCluster(), settings=settings, delay_ms=(0, 0))
        driver.pass_ms(start_ms)
        lease, _ = idle_holder(driver)
        while len(driver.cluster.patiences) < 4:
            confirmed_ms = lease.confirmed_ms
            driver.step()
            assert driver.now_ms - confirmed_ms <= settings.keepalive_ms
        assert driver.cluster.patiences[-1] == (KEEPALIVE_DELAY_MS if timeout_ms >= 6000 else 0)


def test_clients_that_were_confirmed_together_ask_together_next_time():
    sent_ms = set()
    for start_ms in (0, 20, 45):
        driver = Held(ModelCluster(), delay_ms=(0, 0))
        driver.pass_ms(start_ms)
        lease, _ = idle_holder(driver)
        driver.pass_ms(8000)
        sent_ms.add(lease.confirmed_ms)
    assert len(sent_ms) == 1


@pytest.mark.parametrize("fault", ["lost connection", "silent node"])
def test_a_keepalive_after_a_fault_does_not_wait(fault):
    driver = Driver(ModelCluster())
    lease, node = idle_holder(driver)
    driver.pass_ms(4000)
    assert driver.cluster.patiences == [KEEPALIVE_DELAY_MS]
    if fault == "lost connection":
        driver.cut()
    else:
        driver.deaf.add(node)
        driver.cluster.lead(lease.group, node % 3 + 1)
    driver.pass_ms(8000)
    assert driver.cluster.patiences[1:3] == [0, KEEPALIVE_DELAY_MS]
