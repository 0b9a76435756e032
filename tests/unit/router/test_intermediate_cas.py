"""Any CA in the file is trusted, and a revocation list reaches only what is below a CA of its name."""

import pytest

from quorate.router.tls import TlsFailed
from quorate.router.tls.certificates import NODE_REVOKED, REVOKED, CertificateError, Credentials
from quorate.router.tls.tlssession import TlsSession
from tests.helpers.pki import CLIENT, SERVER, Signed

BOTH = SERVER, CLIENT


@pytest.fixture(params=["accepts", "dials"])
def objection(request, tmp_path):
    """Tells why an end that has ``trusted`` in its CA's file refuses a certificate; empty if it does not."""

    def judge(trusted, shown):
        own = Signed("own")
        judging = Credentials(Signed("n1", own, BOTH).save(tmp_path / "judging", trusted))
        judged = Credentials(shown.save(tmp_path / "judged", own.pem))
        if request.param == "dials":
            end = client = TlsSession(judging, "127.0.0.1")
            server = TlsSession(judged, None)
        else:
            client = TlsSession(judged, "127.0.0.1")
            end = server = TlsSession(judging, None)
        try:
            server.advance(client.advance(server.advance(client.advance(b""))))
        except TlsFailed as error:
            assert error.strerror != REVOKED  # That would mean that the judging end's certificate is revoked.
            return REVOKED if error.strerror == NODE_REVOKED else error.strerror
        assert end.is_open
        return end.objection

    return judge


def test_an_intermediate_ca_is_trusted_without_its_root_and_its_siblings(objection):
    root = Signed("root")
    own, web = Signed("cluster", root, serial=2), Signed("web", root, serial=3)
    node = Signed("n2", own, BOTH)
    assert not objection(own.pem, node)
    assert objection(own.pem + own.revoking(node), node) == REVOKED
    assert "not signed by the given CA" in objection(own.pem, Signed("wiki", web, BOTH))


@pytest.mark.parametrize("names_key", [True, False])
def test_an_intermediate_ca_in_the_file_can_be_revoked(objection, names_key):
    root = Signed("root", names_key=names_key)
    upper = Signed("upper", root, serial=2, names_key=names_key)
    lower = Signed("lower", upper, serial=3, names_key=names_key)
    node = Signed("n2", lower, BOTH, names_key=names_key)
    for trusted in (root.pem + upper.pem, root.pem + upper.pem + lower.pem):
        assert not objection(trusted + root.revoking(Signed("other", root, serial=9)), node)
        assert objection(trusted + root.revoking(upper), node) == REVOKED
        assert objection(trusted + upper.revoking(lower), node) == REVOKED


def test_a_root_is_not_revoked_with_a_certificate_that_has_its_number(objection):
    root = Signed("root", serial=1)
    listed = root.revoking(Signed("lost", root, BOTH, serial=1))
    assert not objection(root.pem + listed, Signed("n2", root, BOTH, serial=2))


@pytest.mark.parametrize("serial", [2, 1 << 63], ids=["counted", "random"])
def test_a_ca_with_a_new_key_revokes_what_its_previous_key_has_signed(objection, serial):
    root = Signed("root")
    old, new = Signed("CA", root, serial=2), Signed("CA", root, serial=3)
    lost = Signed("n2", old, BOTH, serial=serial)
    for trusted in (root.pem + new.pem, old.pem + new.pem):
        assert objection(trusted + new.revoking(lost), lost) == REVOKED
        assert not objection(trusted + new.revoking(lost), Signed("n3", old, BOTH, serial=serial + 1))


def test_a_file_is_refused_if_its_list_may_miss_a_ca_whose_issuer_it_lacks(objection):
    root = Signed("root")
    upper, rekeyed = Signed("upper", root, serial=2), Signed("upper", root, serial=3)
    lower = Signed("lower", upper)
    for trusted in (root.pem + lower.pem, root.pem + rekeyed.pem + lower.pem):
        assert not objection(trusted, Signed("n2", lower, BOTH))
        with pytest.raises(CertificateError, match="lacks the issuer of the CA 'lower'"):
            objection(trusted + root.revoking(upper), Signed("n2", lower, BOTH))


def test_a_ca_with_a_list_can_be_replaced_by_an_intermediate_ca_without_its_root(objection):
    root = Signed("root")
    new = Signed("new", root, serial=2)
    for old in (Signed("sibling", root, serial=3), Signed("for leaves only", cas_below=0)):
        trusted = old.pem + old.revoking(Signed("lost", old, BOTH, serial=7)) + new.pem
        assert not objection(trusted, Signed("n2", new, BOTH))


@pytest.mark.parametrize("ca_names_key", [True, False])
def test_a_list_counts_if_the_ca_or_the_certificate_has_no_key_id(objection, ca_names_key):
    root = Signed("CA", names_key=ca_names_key)
    lost = Signed("n2", root, BOTH, serial=2, names_key=not ca_names_key)
    assert objection(root.pem + root.revoking(lost), lost) == REVOKED
