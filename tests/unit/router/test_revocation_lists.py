"""A damaged list of revoked certificates never counts as a shorter one."""

import pytest

from quorate.ops.nodes.issuing import create_ca, create_client, revoke
from quorate.router.tls.revoked import read_revoked


def test_a_file_that_is_cut_off_inside_its_list_is_refused(tmp_path):
    create_ca(tmp_path, 1)
    create_client(tmp_path, "alice", 1)
    revoke(tmp_path, "alice")
    content = (tmp_path / "ca.crt").read_bytes().rstrip()
    assert len(read_revoked(content)) == 1
    for end in range(content.index(b"BEGIN X509 CRL") + 1, len(content)):
        with pytest.raises(ValueError, match="without an end"):
            read_revoked(content[:end])
