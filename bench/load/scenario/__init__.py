"""Building blocks for benchmark scenarios such as ``growth`` and ``catchup``: nodes, resource limits and
reports."""
