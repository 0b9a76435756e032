"""Tells the service manager how the node is doing, by systemd's notify protocol.

Each message is a datagram to the Unix socket that ``NOTIFY_SOCKET`` names. Without that variable nothing is
sent.
"""

from __future__ import annotations

import math
import os
import socket
from collections.abc import Callable, Mapping
from typing import Final

import trio

from quorate.shards.logs import log

STATUS_S: Final = 5.0
"""Time between two checks of the node's state while it serves."""
STARTING_S: Final = 1.0
"""Seconds between two checks of the node's state while it starts."""
OUTAGE_S: Final = 5.0
"""If a starting node waits only for groups that lack a quorum, it is reported as started after this many
seconds. The delay gives its peers time to connect."""
SERVES_OTHERS: Final = "; meanwhile it serves the other groups"
"""The suffix of the status text of a node that waits only for groups without a quorum."""
_PINGS_PER_TIMEOUT: Final = 3
"""The number of pings that the node sends within one watchdog timeout. The service manager restarts a node
that sends none in that time."""
_SEND_S: Final = 2.0
"""The timeout for sending a message, in seconds. Sending blocks only if the service manager itself hangs."""


class ServiceManager:
    """The service manager that started this process, if any."""

    def __init__(self, environment: Mapping[str, str] | None = None) -> None:
        variables = os.environ if environment is None else environment
        self._address: Final = _socket_address(variables.get("NOTIFY_SOCKET", ""))
        is_watchdog_pid = variables.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        limit_us = variables.get("WATCHDOG_USEC", "")
        is_watched = is_watchdog_pid and limit_us.isdecimal()
        self.ping_s: Final = int(limit_us) / 1e6 / _PINGS_PER_TIMEOUT if is_watched else 0.0
        """Time between two pings of the watchdog; 0 if there is none."""
        self._status = ""
        self._has_failed = False

    async def report(
        self,
        ready: trio.Event,
        waits_for: Callable[[], str],
        serving: Callable[[], str],
        serves_others: Callable[[], bool] = bool,
    ) -> None:
        """Reports the node's state to the service manager until cancelled. It sends READY once ``ready`` is
        set. It sends a status text from ``waits_for``, or from ``serving`` if the node waits for nothing. It
        also sends watchdog pings, so the node is restarted if its event loop hangs. ``serves_others`` returns
        whether the node waits only for groups that lack a quorum. Those groups may be down for a long time,
        so such a node is reported as READY after ``OUTAGE_S``."""
        if self._address is None:
            return
        has_reported, due_s = False, math.inf
        while True:
            unmet_condition = waits_for()
            status = f"waiting for {unmet_condition}" if unmet_condition else serving()
            now_s = trio.current_time()
            due_s = min(due_s, now_s + OUTAGE_S) if not has_reported and serves_others() else math.inf
            if (ready.is_set() or now_s >= due_s) and not has_reported:
                has_reported = True
                await self.notify("READY=1", status=status)
            else:
                await self.notify(status=status)
            if self.ping_s:
                await self.notify("WATCHDOG=1")
            pause_s = STATUS_S if has_reported else STARTING_S
            with trio.move_on_after(min(pause_s, self.ping_s or pause_s)):
                if has_reported:
                    await trio.sleep_forever()
                await ready.wait()

    async def notify(self, *fields: str, status: str = "") -> None:
        """Sends ``fields``, and also ``status`` if it has changed. Never raises, because the node can serve
        without the service manager. Only the first failure is logged."""
        status = " ".join(status.split())
        if status and status != self._status:
            self._status = status
            fields = (*fields, f"STATUS={status}")
        if self._address is None or not fields:
            return
        try:
            with trio.fail_after(_SEND_S):
                await _send(self._address, "\n".join(fields).encode(errors="replace"))
        except (OSError, trio.TooSlowError) as error:
            if not self._has_failed:
                self._has_failed = True
                log.warning("the service manager cannot be told the node's state", error=repr(error))


def _socket_address(text: str) -> str | None:
    """Converts the value of ``NOTIFY_SOCKET`` to a socket address, or to None if it is empty or invalid. A
    leading ``@`` stands for the zero byte of an abstract socket name."""
    if text.startswith("@"):
        return f"\0{text[1:]}"
    if text and not text.startswith("/"):
        log.warning("NOTIFY_SOCKET is neither a path nor an abstract name", value=text)
        return None
    return text or None


async def _send(address: str, message: bytes) -> None:
    """Sends a datagram through a new socket, so that it also reaches a restarted service manager."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.setblocking(False)
        sender.connect(address)
        while True:
            try:
                sender.send(message)
                return
            except BlockingIOError:
                await trio.lowlevel.wait_writable(sender)
