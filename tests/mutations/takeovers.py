"""Planted bugs in the takeover of a session by another node."""

from __future__ import annotations

from quorate.primitives.host.clients.sessions import Session, SessionTable
from quorate.router.session.calls import SessionContext
from tests.mutations.registry import Patch, mutation

SUITES = ("takeovers",)


@mutation(
    "takeover-unfenced",
    "After a takeover, a group still serves the commands and keepalives of the previous node.",
    rule="a previous node does nothing in the session's name",
    suites=SUITES,
)
def _takeover_unfenced(patch: Patch) -> None:
    of_client = SessionTable.find_for_client

    def of_any_generation(self: SessionTable, slot: int, session_id: bytes, number: int) -> Session | None:
        latest = max([session_id, *[session.id for session in self.find_by_family(session_id)]])
        return of_client(self, slot, latest, number)

    patch.setattr(SessionTable, "find_for_client", of_any_generation)


@mutation(
    "takeover-reuses-incarnations",
    "A client that has taken a session over names its rows as its previous client does.",
    rule="an acknowledged write takes effect",
    suites=SUITES,
)
def _takeover_reuses_incarnations(patch: Patch) -> None:
    patch.setattr(SessionContext, "continue_session", lambda self: None)
