"""A link to a node that a test can cut."""

import select
import socket
import socketserver
from contextlib import suppress


class Relay(socketserver.ThreadingTCPServer):
    """Passes connections on to a port, and drops all their data once it is cut."""

    daemon_threads = allow_reuse_address = True

    def __init__(self, port, target):
        super().__init__(("127.0.0.1", port), None)
        self._target, self.is_cut = target, False

    def finish_request(self, near, _address):
        with socket.create_connection(("127.0.0.1", self._target)) as far, suppress(ConnectionError):
            while True:
                source = select.select([near, far], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if not self.is_cut:
                    (far if source is near else near).sendall(data)
