"""The type ``read_write_lock``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
