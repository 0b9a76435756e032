"""The type ``sorted_map``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
