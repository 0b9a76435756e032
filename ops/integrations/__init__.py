"""Integrations with Celery, APScheduler and Django. Each module imports only the library that it integrates
with."""
