"""The generators are in ``ops/generators``."""

COMMAND = "make generated"
