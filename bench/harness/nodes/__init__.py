"""Nodes for benchmarks and tests. Each is a ``quorate serve`` process that can be started and stopped
separately."""
