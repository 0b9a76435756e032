"""The type ``rate_limit``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
