"""The second tier of simulation: real nodes and clients on trio, over a simulated network, disk and clock.

``quorate.bench.verify.world`` drives the engine and the session core directly. This package also runs the I/O
code around them, with its tasks, connections, handshakes and timers. Everything runs under trio's
``MockClock``, in an order that a seed decides. Disks, clocks, faults and workloads come from
``quorate.bench.verify.world``.
"""
