"""Commands that run, inspect and change a cluster."""
