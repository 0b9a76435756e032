"""nginx in front of a test cluster, as ``docs/reference/grpc.md`` configures it."""

import re
import shutil
import subprocess
from contextlib import contextmanager
from uuid import uuid4

import pytest

from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.waiting import wait_until

needs_nginx = pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")


@contextmanager
def nginx(cluster, folder, change=str):
    """Runs the manual's configuration, and yields its process, which has the attribute ``address``."""
    (text,) = re.findall(r"```nginx\n(.*?)```", (ROOT / "docs/reference/grpc.md").read_text(), re.DOTALL)
    address = f"127.0.0.1:{free_port(1)}"
    text = change(text).replace("listen 7800", f"listen {address}")
    for number, node in enumerate(cluster.nodes, 1):
        text = text.replace(f"n{number}:7800", node.grpc_address)
    for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"):
        text += f"{kind}_temp_path {folder};"
    file, pid = folder / f"{uuid4()}.conf", folder / f"{uuid4()}.pid"
    file.write_text(f"daemon off; master_process off; pid {pid}; events {{}} http {{access_log off; {text}}}")
    with subprocess.Popen(["nginx", "-e", "stderr", "-c", file]) as process:
        try:
            wait_until(pid.exists)  # It writes that file once it listens.
            process.address = address
            yield process
        finally:
            process.kill()
