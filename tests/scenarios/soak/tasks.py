"""The app of the Celery worker. No event hits the worker, so it must keep its session."""

from tests.integrations.soak_app import app
from tests.scenarios.soak.hosts import SESSION_S

app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"session_timeout": SESSION_S}
app.conf.broker_connection_timeout = SESSION_S
