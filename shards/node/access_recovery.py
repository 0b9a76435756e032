"""Restores access for administrators who are locked out.

``quorate access recover`` leaves a file in a node's data directory. A user who can write there already has
access to all of the node's data. The file contains a new token. The node asks group 0 to create an
administrator with that token, and then removes the file.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

import trio

from quorate.primitives.errors import Code
from quorate.primitives.wire.codec import pack, unpack
from quorate.shards.engine.access.audit import Outcome
from quorate.shards.frontends.gate.gate import LOCAL_CALLER, Gate
from quorate.shards.logs import log
from quorate.shards.replica.system.access import ADMIN_ROLE, Token
from quorate.shards.replica.system.records import token_record, user_record
from quorate.shards.runtime.process.cluster_access import ClusterAccess
from quorate.shards.storage.store.atomic_files import write_atomically

FILE: Final = "new-administrator"
USER: Final = "recovery"
"""The name of the administrator that is created for the recovery token. If a user of that name exists and is
not an administrator, a new user with another name is created instead."""
POLL_S: Final = 1.0


def write_token_file(directory: Path, token: Token) -> None:
    """Writes a token into a node's data directory, readable only by the node's user. Raises OSError."""
    write_atomically(directory / FILE, pack(list(token)))


def wait_until_taken(directory: Path) -> bool:
    """Waits until the node has passed the token on to the cluster and removed its file. Returns False after a
    timeout."""
    due_s = time.monotonic() + 2.5 * POLL_S
    while (file_exists := (directory / FILE).exists()) and time.monotonic() < due_s:
        time.sleep(POLL_S / 20)  # Another process removes the file.
    return not file_exists


async def register_recovery_tokens(directory: Path, cluster: ClusterAccess, gate: Gate) -> None:
    """Polls the node's data directory for a recovery token, and asks the cluster to accept each token that it
    finds. Runs until cancelled."""
    file = directory / FILE
    while True:
        token = _read_token(file)
        if token is not None and await _register_token(cluster, token, gate):
            file.unlink(missing_ok=True)
        await trio.sleep(POLL_S)


def _read_token(file: Path) -> Token | None:
    try:
        data = file.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        log.error(f"cannot read {file}: {error.strerror}")
        return None
    try:
        return Token(*unpack(data))
    except ValueError, TypeError:
        log.error(f"{file} is damaged; run `quorate access recover` again")
        file.unlink(missing_ok=True)
        return None


async def _register_token(cluster: ClusterAccess, token: Token, gate: Gate) -> bool:
    """Asks group 0 to log the user and the token. Returns False if the node should retry, for example because
    there is no leader."""
    access = gate.access()
    # Use a new user, so that the existing user's tokens do not gain rights.
    if USER in access.users and not access.is_administrator(USER):
        token = token._replace(user=f"{USER}-{token.id}")
    for record in (user_record(token.user, [ADMIN_ROLE]), token_record(token)):
        code = await cluster.log(record)
        if code == Code.CONDITION:
            log.error("the cluster has no users yet: run `quorate cluster upgrade`")
            return True
        if code != Code.OK:
            return False
    log.warning("a token from this machine makes its owner an administrator", user=token.user, token=token.id)
    gate.audit.note(LOCAL_CALLER, "access-recover", f"token {token.id} of {token.user}", Outcome.DONE)
    return True
