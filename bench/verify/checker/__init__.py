"""Records and judges histories of calls: see ``docs/internals/histories.md``."""
