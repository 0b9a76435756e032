"""Quorate inside other tools: Celery, APScheduler and Django. Each module loads only its own tool."""
