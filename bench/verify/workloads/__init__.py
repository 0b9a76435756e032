"""Client workloads, shared by the simulators and by real clusters.

Each type of primitive has a module named after it. The other modules combine several primitives, or test one
aspect of them.
"""
