"""Nodes for measurements and tests, each a process of ``quorate serve`` that is started and stopped alone."""
