"""The state machine and the typed value of the benchmark. The nodes import this module."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.primitives.types.machine.base import StateMachine, command, query
from quorate.primitives.types.machine.state import StateTable


@dataclass
class User:
    """A small record."""

    name: str
    age: int
    roles: list[str]
    address: dict[str, str]


class Rows(StateMachine, version=1):
    """A table of texts, and a table of records."""

    texts = StateTable()
    users = StateTable(type=User)

    @command
    def fill(self, keys: list[int], text: str, user: User) -> None:
        """Sets these keys in both tables."""
        for key in keys:
            self.texts[key], self.users[key] = text, user

    @command
    def put(self, key: int, text: str) -> None:
        """Sets a text."""
        self.texts[key] = text

    @query
    def get(self, key: int) -> str:
        """Returns a text."""
        return str(self.texts[key])

    @command
    def put_user(self, key: int, user: User) -> None:
        """Sets a record."""
        self.users[key] = user

    @query
    def get_user(self, key: int) -> User:
        """Returns a record."""
        user: User = self.users[key]
        return user
