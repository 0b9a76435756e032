-- The tables of one cluster, in the schema that search_path names. schema.sql follows.

-- Records enter at one end and are deleted at the other, so their numbers have no gaps.
CREATE TABLE journal (
    seq bigint PRIMARY KEY,
    base bigint NOT NULL,
    written timestamptz NOT NULL DEFAULT clock_timestamp(),
    timeline integer NOT NULL,
    -- Differs from the row's xmin once the row has been through a dump.
    written_by xid NOT NULL DEFAULT pg_current_xact_id()::xid,
    writer bytea NOT NULL,
    cluster bytea NOT NULL,
    body bytea NOT NULL
);
ALTER TABLE journal ALTER body SET STORAGE EXTERNAL;

CREATE TABLE processes (
    id bytea PRIMARY KEY,
    name text NOT NULL,
    address text NOT NULL,
    role text NOT NULL,
    release text NOT NULL,
    level integer NOT NULL,
    cluster bytea NOT NULL,
    seen bigint NOT NULL,
    applied bigint NOT NULL,
    lag interval NOT NULL,
    reported timestamptz NOT NULL
);
