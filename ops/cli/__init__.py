"""Code that all commands share. Start with ``app.py``, which lists the commands; ``main.py`` calls it.

- ``program.py``, ``arguments.py``, ``values.py``: parse command lines, arguments and values
- ``sources.py``, ``step_words.py``, ``toml_files.py``: read values, steps and settings from files
- ``helptext.py``, ``mistakes.py``, ``completing.py``, ``names.py``: help, suggestions and shell completion
- ``common.py``, ``contexts.py``, ``tracing.py``: set up a command's client, target cluster and tracing
- ``access_lists.py``: reads users, roles and tokens page by page
- ``output.py``, ``tables.py``, ``progress.py``, ``logs.py``: print results, progress and logs
- ``directory_owner.py``: makes root act as the owner of a data directory
- ``confirming.py``, ``signals.py``, ``exits.py``: confirmations, signals and exit codes
"""
