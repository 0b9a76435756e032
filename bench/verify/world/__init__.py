"""A whole cluster in one thread: real engines and real client sessions under a simulated clock, network and
disk. A seed drives it, and the same seed gives the same run to the byte.

``quorate simulate --seed N`` runs one seed. A run injects faults first. Then it heals them all, and all work
must continue. ``invariants`` has the checks that run after every step.
"""
