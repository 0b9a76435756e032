"""Simulates a whole cluster in one thread. Real engines and real client sessions run on a simulated clock,
network and disk. A seed drives the simulation, and the same seed reproduces a run byte for byte.

``quorate simulate --seed N`` runs one seed. A run first injects faults. It then heals all faults, and checks
that the cluster makes progress. ``invariants`` has the checks that run after every step.
"""
