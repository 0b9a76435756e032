-- The options and routines of one cluster's tables. It follows tables.sql, or the conversion of an earlier format.
--
-- * The routines only select, insert, update and delete. Any other statement on a table takes a lock that ends
--   dumps on replicas, or changes what logical subscribers need.
-- * No routine contains the schema's name, which ALTER SCHEMA may change. The caller gives `path`.
-- * What writes is a procedure that commits by itself. Otherwise the commit would wait for the client's next
--   message, and a client that vanished before it would keep its rows locked for hours.
-- * Nothing stays in the session, so a pooler may run each call on any connection.

-- Vacuum runs after any deletion, and fast enough for any rate of writes. It must not shorten a file, since
-- that takes the lock that ends dumps on replicas.
ALTER TABLE journal SET (
    autovacuum_enabled = true, toast.autovacuum_enabled = true,
    autovacuum_vacuum_scale_factor = 0, toast.autovacuum_vacuum_scale_factor = 0,
    autovacuum_vacuum_threshold = 50, toast.autovacuum_vacuum_threshold = 50,
    autovacuum_vacuum_cost_delay = 2, toast.autovacuum_vacuum_cost_delay = 2,
    autovacuum_vacuum_cost_limit = 4000, toast.autovacuum_vacuum_cost_limit = 4000,
    vacuum_truncate = false, toast.vacuum_truncate = false
);
ALTER TABLE processes SET (vacuum_truncate = false, toast.vacuum_truncate = false);

CREATE OR REPLACE FUNCTION journal_format() RETURNS integer LANGUAGE sql AS 'SELECT 2';

-- Begins each call, and returns the timeline, with which the name of every file of the log begins.
--
-- The settings last until the commit. They keep plans on the index however small a table was when they were
-- made, and keep calls that their process has given up from piling up behind a lock.
CREATE FUNCTION journal_begin() RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    ignored text := set_config('enable_seqscan', 'off', true) || set_config('enable_sort', 'off', true)
        || set_config('jit', 'off', true) || set_config('plan_cache_mode', 'force_generic_plan', true)
        || set_config('lock_timeout', '1s', true);
BEGIN
    RETURN ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::integer;
END $$;

-- The oldest record, by bisection. A scan would visit each deleted row that a long dump keeps from vacuum.
CREATE FUNCTION journal_first() RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
    missing bigint := 0;
    present bigint := (SELECT max(seq) FROM journal);
    middle bigint;
BEGIN
    WHILE present - missing > 1 LOOP
        middle := (missing + present) / 2;
        IF EXISTS (SELECT FROM journal WHERE seq = middle) THEN
            present := middle;
        ELSE
            missing := middle;
        END IF;
    END LOOP;
    RETURN present;
END $$;

-- The only way to write a record. The primary key decides between two writers that try at the same time.
CREATE PROCEDURE journal_append(
    path text, new_seq bigint, new_writer bytea, new_cluster bytea, new_base bigint, new_timeline integer,
    new_body bytea, former bytea, expected_timeline integer
) LANGUAGE plpgsql AS $$
DECLARE
    head record;
    needed bigint;
    oldest bigint;
    ignored text;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    ignored := set_config('search_path', path, true);
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN
        ignored := set_config('synchronous_commit', 'on', true);
    END IF;
    -- If the commit's wait for a replica is cancelled, only a warning says so.
    ignored := set_config('client_min_messages', 'warning', true);
    IF journal_begin() <> expected_timeline THEN
        RAISE 'the database has failed over';
    END IF;
    -- While this record is locked, nobody deletes those behind it. So a call that stalls here cannot get a
    -- number that another writer has used and freed meanwhile.
    SELECT seq, writer INTO head FROM journal ORDER BY seq DESC LIMIT 1 FOR KEY SHARE;
    IF NOT FOUND OR head.seq <> new_seq - 1 OR head.writer <> former THEN
        RAISE 'the journal does not end with the record that this process expects';
    END IF;
    INSERT INTO journal (seq, base, timeline, writer, cluster, body)
    VALUES (new_seq, new_base, new_timeline, new_writer, new_cluster, new_body);

    -- The last two whole copies stay, since a process may still be reading the older one. Each append deletes
    -- some of what lies before them: more than it adds, and too little to delay it.
    SELECT base INTO needed FROM journal j
    WHERE seq = new_base - 1 AND EXISTS (SELECT FROM journal WHERE seq = j.base - 1);
    IF FOUND THEN
        oldest := journal_first();
        DELETE FROM journal WHERE seq BETWEEN oldest AND (
            SELECT max(seq) FROM (
                SELECT seq, sum(octet_length(body)) OVER (ORDER BY seq) - octet_length(body) AS before
                FROM journal WHERE seq >= oldest AND seq < least(needed, oldest + 200)
            ) sizes WHERE before < 262144 + 2 * octet_length(new_body));
    END IF;
    COMMIT;
END $$;

CREATE FUNCTION journal_since(path text, first_seq bigint)
RETURNS TABLE (seq bigint, writer bytea, cluster bytea, base bigint, timeline integer, body bytea)
LANGUAGE plpgsql AS $$
DECLARE
    start bigint := first_seq;
    size bigint := 0;
BEGIN
    -- A reader that vanishes keeps its snapshot, and so holds up vacuum in all tables, until TCP gives up.
    PERFORM set_config('search_path', path, true),
        set_config('tcp_keepalives_idle', '30', true), set_config('tcp_keepalives_interval', '10', true);
    PERFORM journal_begin();
    IF NOT EXISTS (SELECT FROM journal j WHERE j.seq = first_seq) THEN
        start := greatest(first_seq, journal_first());
    END IF;
    FOR seq, writer, cluster, base, timeline, body IN
        SELECT j.seq, j.writer, j.cluster, j.base, j.timeline, CASE WHEN j.seq > first_seq THEN j.body ELSE '' END
        FROM journal j WHERE j.seq >= start ORDER BY j.seq LIMIT 4000
    LOOP
        RETURN NEXT;
        size := size + octet_length(body);
        EXIT WHEN size >= 2097152;
    END LOOP;
END $$;

-- Stores a report, deletes others, and describes the journal. Bytes are hexadecimal in both directions.
CREATE PROCEDURE journal_look(path text, report json, forget json, INOUT result json) LANGUAGE plpgsql AS $$
DECLARE
    line integer;
    lacked bigint;
    reports json;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    -- Processes repeat their reports, so the commit need not wait for a disk or a replica.
    PERFORM set_config('search_path', path, true), set_config('synchronous_commit', 'off', true);
    line := journal_begin();
    IF json_typeof(report) = 'array' THEN
        lacked := greatest((report->>8)::bigint + 1, journal_first());
        INSERT INTO processes VALUES (
            decode(report->>0, 'hex'), report->>1, report->>2, report->>3, report->>4, (report->>5)::integer,
            decode(report->>6, 'hex'), (report->>7)::bigint, (report->>8)::bigint,
            clock_timestamp() - coalesce((SELECT written FROM journal WHERE seq = lacked), clock_timestamp()),
            clock_timestamp()
        ) ON CONFLICT (id) DO UPDATE SET
            role = excluded.role, cluster = excluded.cluster, seen = excluded.seen, applied = excluded.applied,
            lag = excluded.lag, reported = excluded.reported;
    END IF;
    IF json_array_length(forget) > 0 THEN
        DELETE FROM processes WHERE id IN (
            SELECT id FROM processes WHERE encode(id, 'hex') IN (SELECT json_array_elements_text(forget))
            FOR UPDATE SKIP LOCKED);
    END IF;
    -- Before the newest record is read, so that no report is newer than it.
    SELECT json_agg(json_build_array(
        encode(id, 'hex'), name, address, role, release, level, encode(cluster, 'hex'), seen, applied,
        greatest(0, extract(epoch FROM lag) * 1000)::bigint,
        greatest(0, extract(epoch FROM clock_timestamp() - reported) * 1000)::bigint
    )) INTO reports FROM processes;
    SELECT json_build_array(
        seq, encode(writer, 'hex'), encode(cluster, 'hex'), base, timeline,
        greatest(0, extract(epoch FROM clock_timestamp() - written) * 1000)::bigint, line,
        NOT xmin = written_by, pg_total_relation_size(tableoid), coalesce(reports, '[]')
    ) INTO result FROM journal ORDER BY seq DESC LIMIT 1;
    IF NOT FOUND THEN
        RAISE 'the journal has no records; if a dump is being restored, wait until it is whole';
    END IF;
    COMMIT;
END $$;
