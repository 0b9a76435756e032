"""The possible results of an access check. ``rules.py`` chooses one, and ``control.py`` carries it out."""

from __future__ import annotations

from typing import Any, Final, NamedTuple


class Refusal(NamedTuple):
    """The audit record of a request for which the user lacks a right."""

    operation: str
    name: str
    """The name of the primitive."""
    reason: str
    """A message that says which right is missing. It contains the primitive's name, so it is sent only to a
    client that may know that name."""


class Decision:
    """The result of an access check, which says what to do next with a request. If the user lacked a right,
    ``refusal`` describes that, and the node first adds it to the audit log."""

    def __init__(self, refusal: Refusal | None = None) -> None:
        self.refusal: Final = refusal


class Allow(Decision):
    """The access decision to serve the request."""


class AllowAudited(Decision):
    """Serve a request that changes etcd alarms, and audit the changes when the request is answered."""

    def __init__(self, changes: list[tuple[str, list[Any]]]) -> None:
        super().__init__()
        self.changes: Final = changes
        """The namespace and the arguments of each command that raises or disarms an alarm."""


class AllowRenewal(Decision):
    """The access decision to serve a request that prolongs a session. The node then checks in the background
    whether the user still has write access to everything that the session holds, such as locks. If too many
    such checks are queued, the request is refused instead."""


class AllowWithoutId(Decision):
    """The access decision to serve a session command, such as a cancellation, after replacing its primitive
    id by an unused id. Such a command can return the result of an earlier command. With the real id, it could
    reveal a result from a primitive that the user may not read."""


class Deny(Decision):
    """The access decision to answer the client with an error code and a message."""

    def __init__(self, code: int, text: str = "", refusal: Refusal | None = None) -> None:
        super().__init__(refusal)
        self.code: Final = code
        self.text: Final = text


class Reply(Decision):
    """The access decision to send the client a filtered answer from the catalog. The names that the client
    may not read are removed."""

    def __init__(self, answer: bytes, refusal: Refusal | None = None) -> None:
        super().__init__(refusal)
        self.answer: Final = answer


class LookUpId(Decision):
    """The access decision to ask the catalog which primitive has this id, and then to repeat the check. If no
    primitive has the id, the decision ``if_missing`` applies.

    If ``refusal`` is set, the node already knows that the primitive exists and that the user may not read it.
    The node still does the lookup, so that the response time does not reveal that the primitive exists. It
    then treats the primitive as missing.
    """

    def __init__(self, id: bytes, if_missing: Decision, refusal: Refusal | None = None) -> None:
        super().__init__(refusal)
        self.id: Final = id
        self.if_missing: Final = if_missing


class LookUpNames(Decision):
    """The access decision to query the catalog first, and then to repeat the access check with the catalog's
    answer. The query goes to the request's group, and looks up or lists the names of primitives."""

    def __init__(self, query: bytes) -> None:
        super().__init__()
        self.query: Final = query
