"""Measures Celery on Quorate, beside Redis and RabbitMQ."""

from quorate.bench.harness.programs.extras import require

require(__name__, "celery", "celery")
