"""Sources of a state machine, for tests of seals."""

ORDERS = """
import quorate

FEE = 1

class Orders(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def add(self):
        self.rows["sum"] = self.rows.get("sum", 0) + FEE
        return self.rows["sum"]
"""
EDITED = ORDERS.replace("FEE = 1", "FEE = 100")
REWORDED = ORDERS.replace("FEE = 1", "FEE = 2 - 1")
PLAIN = ORDERS.replace(", version=1", "")
SECOND = """
class Orders2(Orders, version=2):
    def from_1(self):
        self.rows["sum"] *= 10
"""
REFUSAL = "version 1 of Orders is deployed, but orders.FEE has changed"
