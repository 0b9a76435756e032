"""Changes stores without a running cluster: ``recovering.py`` after a quorum is lost for good, and
``restoring.py`` from a backup."""
