-- The journal of one cluster. postgres.py puts the schema's name in place of @schema@.
--
-- Each function is one transaction and keeps no state in the session, so a pooler may run it on any
-- connection. The functions' settings keep plans on the index however small a table was when they were made,
-- and keep statements that their process has given up from piling up behind a lock.

CREATE FUNCTION @schema@.journal_format() RETURNS integer LANGUAGE sql AS 'SELECT 1';

-- Records are never updated or deleted, so nothing waits for vacuum. A part is truncated as a whole.
CREATE TABLE @schema@.journal (
    seq bigint NOT NULL,
    base bigint NOT NULL,
    written timestamptz NOT NULL DEFAULT clock_timestamp(),
    part integer NOT NULL,
    timeline integer NOT NULL,
    -- Differs from the row's xmin once the row has been through a dump.
    written_by xid NOT NULL DEFAULT pg_current_xact_id()::xid,
    writer bytea NOT NULL,
    cluster bytea NOT NULL,
    -- NULL: the record is in the next part. This row keeps other writers from using its number here.
    body bytea,
    PRIMARY KEY (seq, part)
) PARTITION BY LIST (part);
ALTER TABLE @schema@.journal ALTER body SET STORAGE EXTERNAL;

CREATE TABLE @schema@.processes (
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

CREATE FUNCTION @schema@.journal_timeline() RETURNS integer LANGUAGE sql
    AS $$ SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::integer $$;

-- Attaching needs no lock that pg_dump holds, unlike CREATE TABLE ... PARTITION OF.
CREATE FUNCTION @schema@.journal_add_part(number integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format(
        'CREATE TABLE @schema@.journal_%s (LIKE @schema@.journal INCLUDING ALL)'
        ' WITH (autovacuum_enabled = false, toast.autovacuum_enabled = false)', number);
    EXECUTE format(
        'ALTER TABLE @schema@.journal ATTACH PARTITION @schema@.journal_%s FOR VALUES IN (%1$s)', number);
END $$;

-- Frees the parts that end before record `needed`. For a turn it returns an empty part for the next records.
--
-- Parts 0 and 1 take turns. pg_dump locks the parts that exist when it starts, for as long as it runs. The
-- journal then goes on in new parts, which the dump does not know, and drops them afterwards. It never queues
-- for a lock that conflicts with readers: a parallel pg_dump fails if it finds such a queue.
CREATE FUNCTION @schema@.journal_free(present integer, needed bigint, turns boolean) RETURNS integer
LANGUAGE plpgsql SET lock_timeout = '20ms' AS $$
DECLARE
    parts integer[] := ARRAY(
        SELECT substring(inhrelid::regclass::text FROM '(\d+)"?$')::integer FROM pg_inherits
        WHERE inhparent = '@schema@.journal'::regclass ORDER BY 1);
    one integer;
    empty integer;
BEGIN
    FOREACH one IN ARRAY parts LOOP
        CONTINUE WHEN one = present OR needed <= (
            SELECT seq FROM @schema@.journal WHERE part = one AND body IS NOT NULL ORDER BY seq DESC LIMIT 1);
        FOR attempt IN 1..CASE WHEN turns THEN 4 ELSE 1 END LOOP
            BEGIN
                IF turns OR pg_relation_size(format('@schema@.journal_%s', one)::regclass) > 0 THEN
                    EXECUTE format('LOCK TABLE @schema@.journal_%s NOWAIT; TRUNCATE @schema@.journal_%1$s', one);
                END IF;
                IF turns AND empty IS NULL THEN
                    empty := one;
                -- A dump that has just started fails if a table disappears before it is locked.
                ELSIF one > 1 AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pg_dump') THEN
                    BEGIN
                        EXECUTE format(
                            'LOCK TABLE ONLY @schema@.journal, @schema@.journal_%s NOWAIT;'
                            'DROP TABLE @schema@.journal_%1$s', one);
                    EXCEPTION WHEN lock_not_available THEN
                        NULL;  -- It is empty, and a later append tries again.
                    END;
                END IF;
                EXIT;
            EXCEPTION WHEN lock_not_available THEN
                IF turns THEN
                    PERFORM pg_sleep(0.003);  -- A standby may be reading.
                END IF;
            END;
        END LOOP;
    END LOOP;
    IF turns AND empty IS NULL THEN
        SELECT min(number) INTO empty FROM generate_series(0, cardinality(parts)) number
        WHERE number <> ALL (parts);
        BEGIN
            PERFORM @schema@.journal_add_part(empty);
        EXCEPTION WHEN lock_not_available THEN
            RETURN present;
        END;
    END IF;
    RETURN empty;
END $$;

-- The only way to write a record. It enters in the part of the record before it, so the primary key decides
-- between two writers that try at the same time.
CREATE FUNCTION @schema@.journal_append(
    new_seq bigint, new_writer bytea, new_cluster bytea, new_base bigint, new_timeline integer, new_body bytea,
    turns boolean, former bytea, expected_timeline integer
) RETURNS void LANGUAGE plpgsql
SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    head record;
    target integer;
    ignored text;
BEGIN
    -- Both last until the commit. If its wait for a replica is cancelled, only a warning says so.
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN
        ignored := set_config('synchronous_commit', 'on', true);
    END IF;
    ignored := set_config('client_min_messages', 'warning', true);
    IF @schema@.journal_timeline() <> expected_timeline THEN
        RAISE 'the database has failed over';
    END IF;
    SELECT seq, part, writer, written INTO head FROM @schema@.journal WHERE body IS NOT NULL
    ORDER BY seq DESC LIMIT 1;
    IF NOT FOUND OR head.seq <> new_seq - 1 OR head.writer <> former THEN
        RAISE 'the journal does not end with the record that this process expects';
    END IF;
    target := head.part;
    IF turns THEN
        target := @schema@.journal_free(head.part, new_base, true);
        IF target <> head.part THEN
            INSERT INTO @schema@.journal (seq, base, part, timeline, writer, cluster)
            VALUES (new_seq, new_base, head.part, new_timeline, new_writer, new_cluster);
        END IF;
    ELSIF date_trunc('second', head.written) <> date_trunc('second', clock_timestamp()) THEN
        -- Once a second, free what a dump has kept from the last turn. The next turn may meet another dump.
        PERFORM @schema@.journal_free(
            head.part, (SELECT base FROM @schema@.journal WHERE part = head.part ORDER BY seq LIMIT 1), false);
    END IF;
    INSERT INTO @schema@.journal (seq, base, part, timeline, writer, cluster, body)
    VALUES (new_seq, new_base, target, new_timeline, new_writer, new_cluster, new_body);
END $$;

CREATE FUNCTION @schema@.journal_since(first_seq bigint)
RETURNS TABLE (seq bigint, writer bytea, cluster bytea, base bigint, timeline integer, body bytea)
LANGUAGE plpgsql
SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    size bigint := 0;
BEGIN
    FOR seq, writer, cluster, base, timeline, body IN
        SELECT j.seq, j.writer, j.cluster, j.base, j.timeline, CASE WHEN j.seq > first_seq THEN j.body ELSE '' END
        FROM @schema@.journal j WHERE j.seq >= first_seq AND j.body IS NOT NULL ORDER BY j.seq LIMIT 4000
    LOOP
        RETURN NEXT;
        size := size + octet_length(body);
        EXIT WHEN size >= 2097152;
    END LOOP;
END $$;

-- Stores a report, deletes others, and describes the journal. Bytes are hexadecimal in both directions.
CREATE FUNCTION @schema@.journal_look(report json, forget json) RETURNS json LANGUAGE plpgsql
SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    line integer := @schema@.journal_timeline();
    reports json;
    result json;
BEGIN
    -- Processes repeat their reports, so the commit need not wait for a disk or a replica.
    PERFORM set_config('synchronous_commit', 'off', true);
    IF json_typeof(report) = 'array' THEN
        INSERT INTO @schema@.processes VALUES (
            decode(report->>0, 'hex'), report->>1, report->>2, report->>3, report->>4, (report->>5)::integer,
            decode(report->>6, 'hex'), (report->>7)::bigint, (report->>8)::bigint,
            clock_timestamp() - coalesce(
                (SELECT written FROM @schema@.journal WHERE seq > (report->>8)::bigint ORDER BY seq LIMIT 1),
                clock_timestamp()),
            clock_timestamp()
        ) ON CONFLICT (id) DO UPDATE SET
            role = excluded.role, cluster = excluded.cluster, seen = excluded.seen, applied = excluded.applied,
            lag = excluded.lag, reported = excluded.reported;
    END IF;
    IF json_array_length(forget) > 0 THEN
        DELETE FROM @schema@.processes WHERE id IN (
            SELECT id FROM @schema@.processes WHERE encode(id, 'hex') IN (SELECT json_array_elements_text(forget))
            FOR UPDATE SKIP LOCKED);
    END IF;
    -- Before the newest record is read, so that no report is newer than it.
    SELECT json_agg(json_build_array(
        encode(id, 'hex'), name, address, role, release, level, encode(cluster, 'hex'), seen, applied,
        greatest(0, extract(epoch FROM lag) * 1000)::bigint,
        greatest(0, extract(epoch FROM clock_timestamp() - reported) * 1000)::bigint
    )) INTO reports FROM @schema@.processes;
    SELECT json_build_array(
        seq, encode(writer, 'hex'), encode(cluster, 'hex'), base, timeline,
        greatest(0, extract(epoch FROM clock_timestamp() - written) * 1000)::bigint, line,
        NOT xmin = written_by,
        (SELECT sum(pg_total_relation_size(inhrelid))::bigint FROM pg_inherits
         WHERE inhparent = '@schema@.journal'::regclass),
        coalesce(reports, '[]')
    ) INTO result FROM @schema@.journal WHERE body IS NOT NULL ORDER BY seq DESC LIMIT 1;
    IF NOT FOUND THEN
        RAISE 'the journal has no records; if a dump is being restored, wait until it is whole';
    END IF;
    RETURN result;
END $$;

SELECT @schema@.journal_add_part(0), @schema@.journal_add_part(1);
