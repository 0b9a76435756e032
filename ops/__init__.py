"""The command line, and everything else that runs or uses a cluster from outside. Start with ``cli/app.py``.

- ``cli/``, ``commands/``: the code that commands share, and the commands of ``quorate``
- ``nodes/``: configures and runs nodes; ``proxy/``: the gRPC proxy; ``jobs/``: runs a command under a lock
- ``backups/``, ``transfer/``: backups and restores; export and import
- ``integrations/``: the back ends for Celery, APScheduler and Django
- ``testing/``: clusters for testing users' programs, and the pytest plugin
- ``kubernetes/``: the code that starts a node in a pod, and the controller
- ``deploy/``: charts, units, alerts and build scripts, which are not part of the package
- ``generators/``: writes the generated files of a source checkout
"""
