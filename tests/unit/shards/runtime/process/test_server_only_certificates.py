"""A certificate without client authentication serves clients, but no other node accepts it."""

import pytest
import trio

from quorate.router.tls.certificates import Credentials
from quorate.shards.frontends.monitoring.measured import CertificateState
from quorate.shards.node.maintenance import watch_certificates
from quorate.shards.runtime.process.certificate import CannotReplace, NodeCertificateCheck
from tests.helpers.pki import CLIENT, SERVER, Signed

BEST_FIRST = [([SERVER, CLIENT], 99), ([SERVER], 99), ([SERVER, CLIENT], -1)]
"""The usage of a certificate, and the days that it has left."""


@pytest.mark.parametrize("used", range(3))
@pytest.mark.parametrize("new", range(3))
def test_a_node_starts_with_any_certificate_and_takes_no_worse_one(tmp_path, used, new):
    ca = Signed("CA")

    def save(rank):
        usage, days = BEST_FIRST[rank]
        return Signed("n1", ca, usage, days=days).save(tmp_path / "n1", ca.pem)

    credentials = Credentials(save(used), check=NodeCertificateCheck())
    save(new)
    if new <= used:
        assert credentials.refresh()
    else:
        with pytest.raises(CannotReplace, match="client authentication" if new == 1 else "has expired"):
            credentials.refresh()


async def test_a_node_warns_while_its_certificate_lacks_client_authentication(tmp_path, autojump_clock):
    ca, news = Signed("CA"), CertificateState()
    files = Signed("n1", ca, [SERVER]).save(tmp_path / "n1", ca.pem)
    credentials = Credentials(files, check=NodeCertificateCheck())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_certificates, credentials, ["127.0.0.1"], [], news)
        await trio.sleep(5)
        (warning,) = news.warnings
        assert warning.startswith(f"{files.cert}: its certificate is not valid for client authentication")
        Signed("n1", ca, [SERVER, CLIENT]).save(tmp_path / "n1", ca.pem)
        await trio.sleep(5)
        assert news.warnings == []
        nursery.cancel_scope.cancel()
