"""Implements consensus for one group. The code is pure and synchronous: it uses no clock, socket, disk or
global randomness.

``ordering.py`` defines the interface between a host and a consensus protocol. ``replica.py`` is Raft, as in
Diego Ongaro's thesis, "Consensus: Bridging Theory and Practice" (2014); ``docs/develop/design-notes.md``
lists the differences. ``nopaxos/`` is the other protocol. A replica's *host* is its driver: the code that
does its I/O.
"""
