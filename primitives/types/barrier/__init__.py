"""The type ``barrier``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
