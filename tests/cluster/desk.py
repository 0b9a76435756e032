"""A state machine that can be left with each kind of pending call."""

from quorate import StateMachine, command


class Desk(StateMachine, version=1):
    @command
    def start(self, what):
        if what == "timers":
            self.after(3600, self.fail)
        elif what == "holds":
            self.hold()
        elif what == "failed calls":
            self.after(0, self.fail)
        else:
            self.cancel(self.after(3600, self.fail))

    def fail(self):
        raise ValueError("no")
