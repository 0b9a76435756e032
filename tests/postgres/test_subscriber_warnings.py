"""New tables that a publication sends out come with a warning, since they stop its subscribers."""

import pytest
from structlog.testing import capture_logs

from quorate.bench.verify.postgres.server import OWNER
from tests.helpers.databases import a_server, new_schema
from tests.postgres import journals

pytestmark = pytest.mark.long("faults")


@pytest.mark.parametrize(
    ("what", "warns"),
    [("ALL TABLES", True), ("TABLES IN SCHEMA {schema}", True), ("TABLES IN SCHEMA public", False)],
)
def test_the_first_start_warns_only_if_the_journal_is_published(what, warns, monkeypatch):
    schema = new_schema()
    monkeypatch.setattr(journals, "new_schema", lambda: schema)
    with a_server() as server:
        if "SCHEMA" in what and int(server.sql("SHOW server_version_num")) < 150_000:
            pytest.skip("publications of schemas need PostgreSQL 15")
        server.sql(f"CREATE SCHEMA {schema} AUTHORIZATION {OWNER}")
        server.sql(f"CREATE PUBLICATION out FOR {what.format(schema=schema)}")
        with capture_logs() as lines, journals.Journals(server):
            assert any("pg_dump --schema-only" in line["event"] for line in lines) == warns
