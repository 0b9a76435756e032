"""Celery on Quorate. Importing this module makes ``quorate://`` and ``quorates://`` known as broker URLs.

    import quorate.celery
    from celery import Celery

    app = Celery("shop", broker="quorate://n1:7400,n2:7400/shop", backend="quorate://n1:7400,n2:7400/shop")

``celery beat -S quorate`` runs a scheduler of which exactly one sends. Needs the extra ``celery``.
"""

from __future__ import annotations

from importlib import import_module as _import_module
from typing import TYPE_CHECKING, Any, Final

from quorate.ops.integrations.extras import needs as _needs

with _needs("celery", "kombu"):
    from quorate.ops.integrations.celery.patches import patch_kombu as _patch_kombu

if TYPE_CHECKING:
    from quorate.ops.integrations.celery.backend import Backend as Backend
    from quorate.ops.integrations.celery.beat import Scheduler as Scheduler
    from quorate.ops.integrations.celery.database_beat import DatabaseScheduler as DatabaseScheduler
    from quorate.ops.integrations.celery.tasks import WaitingTask as WaitingTask
    from quorate.ops.integrations.celery.tasks import step as step
    from quorate.ops.integrations.celery.tasks import waiting as waiting
    from quorate.ops.integrations.celery.timetable import LastRun as LastRun
    from quorate.ops.integrations.celery.timetable import MissedRun as MissedRun
    from quorate.ops.integrations.celery.timetable import Periodic as Periodic
    from quorate.ops.integrations.celery.timetable import Timetable as Timetable
    from quorate.ops.integrations.celery.transport import Transport as Transport

_MODULES: Final = {
    "Backend": "backend",
    "Scheduler": "beat",
    "Transport": "transport",
    "DatabaseScheduler": "database_beat",
    **dict.fromkeys(("WaitingTask", "step", "waiting"), "tasks"),
    **dict.fromkeys(("LastRun", "MissedRun", "Periodic", "Timetable"), "timetable"),
}
"""Names that are imported when they are first used, so that a program loads only the parts that it runs."""

_patch_kombu(f"{__name__}:Transport")


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(_import_module(f"quorate.ops.integrations.celery.{_MODULES[name]}"), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *_MODULES} - {"DatabaseScheduler"})  # It loads only in a Django project.
