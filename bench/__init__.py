"""Simulators, fault injection, history checks and benchmarks. ``README.md`` has the layout."""
