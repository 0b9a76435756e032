"""The parts of a scenario such as ``growth`` or ``catchup``: its own nodes, their limits, and its report."""
