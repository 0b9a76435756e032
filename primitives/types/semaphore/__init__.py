"""The type ``semaphore``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
