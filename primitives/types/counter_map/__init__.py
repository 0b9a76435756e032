"""The type ``counter_map``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
