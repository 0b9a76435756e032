"""Takes a PostgreSQL server back in time, and checks the cluster on it."""

import shutil
import signal
import subprocess

from tests.helpers.devprocess import quorate as command


def done(*arguments, **options):
    result = command(*arguments, **options)
    assert result.returncode == 0, result.stderr
    return result


def next_token(client):
    with client.lock("nightly") as grant:
        return grant.token


class DiskSnapshot:
    """The files of a server as a crash leaves them. The database cannot tell that they have returned."""

    def __init__(self, server):
        self._server, self._copy = server, server.folder / "snapshot"
        server.stop(signal.SIGQUIT)
        subprocess.run(["cp", "-a", server.data, self._copy], check=True)
        server.start()

    def restore(self):
        self._server.stop(signal.SIGQUIT)
        shutil.rmtree(self._server.data)
        self._copy.rename(self._server.data)
        self._server.start()
