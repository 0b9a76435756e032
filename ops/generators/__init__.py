"""Code generators for ``make generated``. They write every file that has "generated" in its path. Clients and
nodes never import this package.

The async client and its handles are the only definition of the API. ``model.py`` reads their sources, and
the generators translate that model:

- ``openers.py``: ``client.map()`` and the like, and the public names for type checkers
- ``blocking.py``: the classes of the blocking client
- ``status_page.py``: the page of status fields. Like ``commands_page.py``, it uses ``help_markdown.py``
- ``grpc_schema.py``: the gRPC API as data. Special cases are in ``grpc_rules.py``. From that schema,
  ``specification.py`` writes the ``.proto`` file, and ``go.py`` and ``java.py`` write the typed methods
- ``api_page.py``, ``types_page.py`` and ``errors_page.py``: those pages in ``docs/reference/``

The other modules named ``…_page.py`` write their pages from the declarations of commands, operations,
settings, metrics and limits. No output may depend on the host or on the version of Python.

``version.py`` copies Quorate's version into a few files, most of which are otherwise written by hand.

Each module that ``__main__.py`` lists has a function ``files()``, which returns the text of each output.
"""
