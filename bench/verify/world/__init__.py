"""A whole cluster in one thread: real engines and real client sessions under a simulated clock, network and
disk. A seed drives it, and the same seed gives the same run to the byte.

``quorate simulate --seed N`` runs one seed. First come faults; then everything is healed, and all work must
go on. ``invariants`` has the checks that run after every step.
"""
