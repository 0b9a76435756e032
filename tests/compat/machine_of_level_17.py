"""The state machine in ``store_level_17``. Its command also stores notes of the record's fields."""

from dataclasses import dataclass

from quorate import StateMachine, StateValue, command, query


@dataclass
class Guest:
    name: str
    visits: int = 0


class Door(StateMachine, version=1):
    last = StateValue(None, type=Guest | None)

    @command
    def enter(self, guest: Guest, *, visits: int = 1) -> None:
        self.last = Guest(guest.name, guest.visits + visits)

    @query
    def look(self) -> Guest | None:
        return self.last
