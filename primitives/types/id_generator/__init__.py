"""The type ``id_generator``: ``handle*.py`` run in the client, and ``machine*.py`` in every replica."""
