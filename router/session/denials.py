"""Decides when a client stops retrying after the cluster has refused its token or certificate.

Operators replace tokens and certificates while programs run. The client rereads their files for each
connection. So if the cluster has accepted the client before, the client keeps retrying for a while.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import AWAITS_TOKEN, OutcomeUnknown, PermissionDenied, QuorateError, Retry

CREDENTIAL_WAIT_MS: Final = 3000
"""How long a previously accepted client waits for a valid token or certificate to appear in its files. Nodes
close open connections within 5 s after a permission is revoked."""


class FinalDenial(PermissionDenied):
    """A denial of access that a new token or certificate would not cure, so the client does not retry."""


DeniedLate: Final[type[QuorateError]] = type(
    "DeniedLate", (PermissionDenied, OutcomeUnknown), {"retry": Retry.AMBIGUOUS, "__module__": __name__}
)
"""The error for a call whose retry is denied, although an earlier attempt may have taken effect. It is both a
``PermissionDenied`` and an ``OutcomeUnknown``. The class is created with ``type``, because a class compiled
by mypyc cannot inherit from both. Compiled code must treat it as a QuorateError, since compiled type checks
for those two bases accept only compiled classes."""


def unknown_outcome(reason: object, *, is_denial: bool) -> QuorateError:
    """Returns the ``OutcomeUnknown`` error for a call whose retry was refused for ``reason``, although an
    earlier attempt may have taken effect. With ``is_denial``, the error is also a ``PermissionDenied``."""
    text = f"{reason}; whether the call took effect is unknown"
    return DeniedLate(text) if is_denial else OutcomeUnknown(text)


class Denials:
    """Tracks how long the cluster has been refusing a client's token or certificate."""

    __slots__ = ("_files", "_has_token", "_since_ms", "_was_served", "lasting_reason")

    def __init__(self, files: str, has_token: bool = False) -> None:
        """``files`` names the files with the client's token or certificate, for error messages. It is empty
        if there are no such files."""
        self._files: Final = files
        self._has_token: Final = has_token
        self._since_ms: int | None = None
        """When the cluster began to refuse the client; None while it accepts the client."""
        self._was_served = False
        self.lasting_reason = ""
        """The error text for calls that fail because the token file has no valid token. Empty while the
        client is accepted."""

    def on_accepted(self) -> None:
        """Records that a node has accepted the client's credentials, which ends the current period of
        refusals."""
        self._was_served = True
        self._since_ms, self.lasting_reason = None, ""

    def on_denial(self, now_ms: int, denial: PermissionDenied) -> PermissionDenied | None:
        """Decides what to do after a denial has left the client without any connection. Returns the error
        with which to fail all calls, or None if the client should try again."""
        if not self._files or isinstance(denial, FinalDenial):
            return denial
        if not self._was_served:
            return PermissionDenied(f"{denial} (read from {self._files})")
        if self._since_ms is None:
            self._since_ms = now_ms
        if now_ms < self._since_ms + CREDENTIAL_WAIT_MS:
            return None
        text = (
            f"{denial} (read from {self._files}, which had nothing valid for {CREDENTIAL_WAIT_MS // 1000} s)"
        )
        if self._has_token:
            text = self.lasting_reason = text + AWAITS_TOKEN
        return PermissionDenied(text)
