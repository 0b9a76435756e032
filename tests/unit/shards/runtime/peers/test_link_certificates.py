"""A connection between nodes lasts through renewals, and ends when its peer has no trusted certificate."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from quorate.router.tls.certificates import Credentials
from quorate.shards.runtime.process.certificate import revocation_warning
from tests.helpers.pki import CLIENT, SERVER, Signed
from tests.helpers.waiting import GUARD_S
from tests.unit.shards.runtime.peers.mux_places import QUICK, places

BOTH = SERVER, CLIENT


class Pair:
    """Two connected nodes. One changes its certificate, and the other judges it."""

    def __init__(self, path, changing, judging):
        self.path, self.changing, self.judging = path, changing, judging
        self.ca = Signed("ca")
        self.shown = {changing: Signed("one", self.ca, BOTH, serial=2)}
        self.shown[judging] = Signed("other", self.ca, BOTH, serial=3)
        for place, shown in self.shown.items():
            place.credentials = Credentials(shown.save(path / place.name, self.ca.pem), is_of_node=True)

    def load(self, place, trusted, shown=None):
        self.shown[place] = shown or self.shown[place]
        self.shown[place].save(self.path / place.name, trusted)
        assert place.credentials.refresh()
        place.mux.drop_revoked()

    async def known(self):
        """Waits until each node has seen the other's present certificate."""
        for place, other in ((self.changing, self.judging), (self.judging, self.changing)):
            [known] = place.mux._certificates._proofs.values()
            while True:
                if not known.needs_recheck and known.session.certificate.serial == self.shown[other].serial:
                    break
                await trio.sleep(0.01)

    async def parted(self):
        await self.judging.owner.saw("down", self.changing.name)

    def stayed(self):
        return all([event[0] for event in place.owner.events] == ["up"] for place in self.shown)


@pytest.fixture(params=["the dialling node", "the dialled node"])
def connected(request, tmp_path):
    @asynccontextmanager
    async def running(lapsed_beats_max=QUICK.silent_beats_max):
        a, b = places("ab", replace(QUICK, lapsed_beats_max=lapsed_beats_max))
        pair = Pair(tmp_path, *((a, b) if request.param == "the dialling node" else (b, a)))
        with trio.fail_after(GUARD_S):
            async with b.running(), a.running():
                await a.owner.saw("up", "b", "b1")
                await b.owner.saw("up", "a", "a1")
                yield pair

    return running


async def test_a_connection_lasts_through_a_change_of_the_ca(connected):
    async with connected() as pair:
        new = Signed("new")
        for place in pair.shown:
            pair.load(place, pair.ca.pem + new.pem)
        for serial, place in enumerate(pair.shown, 7):
            pair.load(place, pair.ca.pem + new.pem, Signed("renewed", new, BOTH, serial=serial))
            await pair.known()
        for place in pair.shown:
            pair.load(place, new.pem)
            assert not any(one.distrust_reason for one in place.mux._certificates._proofs.values())
        await pair.known()
        assert pair.stayed()


@pytest.mark.parametrize("order", ["renewed first", "revoked first", "renewed in silence"])
async def test_revoking_a_renewed_certificate_ends_the_connection(connected, order):
    async with connected() as pair:
        renewed = Signed("one", pair.ca, BOTH, serial=7)
        revoking = pair.ca.pem + pair.ca.revoking(renewed)
        if order == "revoked first":
            pair.load(pair.judging, revoking)
            await pair.known()
        elif order == "renewed in silence":
            pair.changing.mux._certificates._proofs.clear()
        pair.load(pair.changing, pair.ca.pem, renewed)
        if order == "renewed first":
            await pair.known()
        if order != "revoked first":
            pair.load(pair.judging, revoking)
        await pair.parted()


async def test_a_connection_ends_when_the_ca_of_its_peer_is_removed(connected):
    async with connected(lapsed_beats_max=2) as pair:
        new = Signed("new")
        pair.load(pair.changing, pair.ca.pem + new.pem)
        pair.load(pair.judging, new.pem, Signed("other", new, BOTH, serial=7))
        await pair.parted()


def test_a_node_warns_of_its_own_revocation(tmp_path):
    root = Signed("root")
    lower = Signed("lower", root, serial=2)
    node = Signed("n1", lower, BOTH, serial=3)
    assert revocation_warning(node.save(tmp_path / "n1", root.pem)) is None
    for listed in (root.revoking(lower), lower.pem + lower.revoking(node)):
        assert "n1.crt is revoked" in revocation_warning(node.save(tmp_path / "n1", root.pem + listed))
