"""A node with TLS, for clients whose CA file has a list of revoked certificates."""

import shutil
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import parse_qsl

from cryptography.hazmat.primitives import serialization as form

from quorate.ops.nodes.issuing import create_client, revoke
from tests.helpers.devprocess import Dev, free_port


@contextmanager
def revoking(folder):
    """Yields two URLs with a key of SEC 1. The first revokes a stranger, the second also the node."""
    port = free_port(1)
    with Dev("--tls", "--grpc", str(port), groups=1) as dev:
        files = dict(parse_qsl(dev.wait_for(r"ready: .*\?(\S+)")[1]))
        shutil.copytree(Path(files["ca"]).parent, folder)
        issued = {one.stem for one in folder.glob("*.crt")} - {"ca"}
        key = form.load_pem_private_key(Path(files["key"]).read_bytes(), None)
        (folder / "sec1").write_bytes(
            key.private_bytes(form.Encoding.PEM, form.PrivateFormat.TraditionalOpenSSL, form.NoEncryption())
        )
        create_client(folder, "stranger", 1)
        revoke(folder, "stranger")
        shutil.copy(folder / "ca.crt", folder / "earlier")
        for name in issued:
            revoke(folder, name)
        url = f"quorates+grpc://127.0.0.1:{port}?cert={files['cert']}&key={folder}/sec1&ca={folder}"
        yield f"{url}/earlier", f"{url}/ca.crt"
