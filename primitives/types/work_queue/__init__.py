"""The type ``work_queue``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
