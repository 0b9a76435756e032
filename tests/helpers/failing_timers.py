"""A state machine whose timer fails, and the version that fixes it."""

import quorate


class Chime(quorate.StateMachine, version=1):
    rung = quorate.StateTable()

    @quorate.command
    def set(self, *bells):
        for bell in bells:
            self.after(0, self.ring, bell)

    @quorate.query
    def bells(self):
        return list(self.rung)

    def ring(self, bell):
        self.rung[bell] += 1


class Chime2(Chime, version=2):
    def from_1(self):
        pass

    def ring(self, bell):
        self.rung[bell] = self.rung.get(bell, 0) + 1
