"""APScheduler 3 on Quorate: a job store that any number of schedulers may share.

    scheduler.add_jobstore("quorate", url="quorate://n1:7400,n2:7400/shop")

Each run of a job goes to one scheduler. Needs the extra ``apscheduler``.
"""

from quorate.ops.integrations.extras import needs as _needs

with _needs("apscheduler"):
    from quorate.ops.integrations.apscheduler import JobStore as JobStore
