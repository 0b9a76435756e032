"""The calls of clients, written once for the simulators and for real clusters.

Each type of primitive has a module of its name. The others use several primitives or one aspect of them.
"""
