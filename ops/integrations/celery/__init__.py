"""Celery on Quorate: the broker, the result backend and the scheduler for beat."""
