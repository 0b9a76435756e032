"""The second tier of simulation: real nodes and clients on trio, over a simulated network, disk and clock.

``quorate.bench.verify.world`` drives the engine and the session core directly. Here their drivers run, too,
with their tasks, connections, handshakes and timers, under trio's ``MockClock`` and in an order that a seed
decides. Disks, clocks, faults and workloads are those of ``quorate.bench.verify.world``.
"""
