"""The source of a state machine whose results depend on its node."""

GREETER = '''
import os
import quorate

GREETING = os.environ.get("GREETING", "hello")


class Greeter(quorate.StateMachine, version=1):
    """Depends on the environment of the node."""

    said = quorate.StateTable()

    @quorate.command
    def greet(self, who: str) -> None:
        self.said[who] = GREETING
        if GREETING == "hello":
            self.after(0.1, self.forget, who)

    @quorate.command
    def greet_twice(self, who: str) -> None:
        self.greet(who)
        self.greet(who)

    @quorate.query
    def names(self) -> list[str]:
        return list(self.said)

    def forget(self, who: str) -> None:
        del self.said[who]
'''
