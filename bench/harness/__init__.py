"""Starts processes, parses arguments and writes reports for ``verify/`` and ``load/``."""
