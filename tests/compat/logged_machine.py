"""The user's state machine of recorded logs. It has rows, events, timers and a hook."""

from __future__ import annotations

from quorate.primitives.types.machine.base import StateMachine, command, query
from quorate.primitives.types.machine.handle import StateTable  # Release 1.3 has it here, too.
from quorate.primitives.types.machine.loading import register

NAME = "LoggedSeats"
TIMER_S = 3


def register_seats(*, declares: bool = True) -> None:
    """Registers the class. Without ``declares``, it lacks ``version=``, and only release 1.3 can run it."""

    class LoggedSeats(StateMachine, **{"version": 1} if declares else {}):
        seats = StateTable()
        timers = StateTable()

        @command
        def book(self, seat):
            if seat in self.seats:
                return False
            self.hold()
            self.seats[seat] = self.session
            self.emit(seat, self.now_ms)
            return True

        @command
        def free(self, seat):
            if seat in self.seats:
                self.unhold(self.seats[seat])
                del self.seats[seat]
                self.emit(seat)

        @command
        def free_later(self, seat):
            self.timers[seat] = self.after(TIMER_S, self.free, seat)

        @command
        def keep(self, seat):
            if seat in self.timers:
                self.cancel(self.timers[seat])
                del self.timers[seat]

        @command
        def fail(self, seat):
            self.seats[seat] = 0
            raise ValueError(seat)

        @query
        def booked(self):
            return [[seat, session] for seat, session in self.seats.items()]

        def session_ended(self, session):
            for seat, holder in list(self.seats.items()):
                if holder == session:
                    del self.seats[seat]

    register(LoggedSeats)
