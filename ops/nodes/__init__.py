"""Code that configures and runs nodes, for ``quorate serve``, ``quorate dev`` and ``Replica``."""
