"""Raft consensus for one group, pure and synchronous: no clock, socket, disk or global randomness.

The algorithm is that of Diego Ongaro's thesis, "Consensus: Bridging Theory and Practice" (2014).
``docs/internals/divergence.md`` lists the differences.
"""
