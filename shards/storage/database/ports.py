"""The endpoints that a process announces in its status report. Their main purpose is to let standbys relay
client connections to the active process."""

from __future__ import annotations

import json
from typing import NamedTuple

from quorate.shards.storage.database.journal import FORMAT


class Ports(NamedTuple):
    """The endpoints and capabilities that a process announces in its status report."""

    addresses: dict[str, str]
    """The process's address for each service: ``clients``, ``grpc``, or a name from :func:`etcd_service`."""
    hosts: list[str] | None
    """The hosts that the process's certificate covers; None without TLS."""
    relay_key: bytes
    """The key with which standbys sign the addresses of the clients that they relay."""
    allows: tuple[str, ...] = ()
    """The command-line flags with which the process was started that admit clients without TLS or without a
    certificate."""
    machines: tuple[str, ...] = ()
    """The user-defined state machines that the process has loaded, each with a version."""
    warnings: tuple[str, ...] = ()
    """Warnings about the process's certificates. This is the only way in which ``status`` learns a standby's
    warnings."""

    def encode(self) -> str:
        """Encodes these fields as JSON, for the process's status report."""
        endpoints = {"ports": self.addresses, "hosts": self.hosts, "key": self.relay_key.hex()}
        # Release 1.3 ignores the state machines of a report that names no format.
        capabilities = {"format": FORMAT, "allows": self.allows, "machines": self.machines}
        warnings = {"warnings": self.warnings} if self.warnings else {}
        return json.dumps({**endpoints, **capabilities, **warnings})

    @staticmethod
    def decode(text: str) -> Ports:
        """Decodes the JSON from a process's status report. Malformed text counts as empty,
        because a stray row must not crash the processes that read it."""
        try:
            fields = json.loads(text)
            return Ports(
                addresses=dict(fields.get("ports", {})),
                hosts=fields.get("hosts"),
                relay_key=bytes.fromhex(fields.get("key", "")),
                allows=tuple(fields.get("allows", ())),
                machines=tuple(fields.get("machines", ())),
                warnings=tuple(map(str, fields.get("warnings", ()))),
            )
        except ValueError, TypeError, AttributeError:
            return Ports({}, None, b"")


def etcd_service(namespace: str, *, is_advertised: bool = False) -> str:
    """Returns the service name of the etcd API endpoint for ``namespace``. With ``is_advertised``, returns
    the service name of the endpoint's advertised address, which differs from the listen address behind a port
    mapping."""
    return f"{'advertised ' if is_advertised else ''}etcd {namespace}".strip()
