-- Turns format 1 into the tables of tables.sql, in one transaction. It does nothing while a dump runs.
--
-- Format 1 has its records in partitions, by a column `part`. The partition with the last whole copy becomes
-- the table, so that few rows move. It takes the name and the columns of its parent: a logical subscriber stops
-- at a table or a column that it does not know.
DO $migration$
DECLARE
    kept regclass;
    newest bigint;
    owner regrole;
    one record;
BEGIN
    -- A dump that has just started fails if a table disappears before it is locked. A parallel one also fails
    -- if another session waits for this lock.
    IF journal_format() <> 1 OR EXISTS (
        SELECT FROM pg_stat_activity WHERE application_name = 'pg_dump' AND datname = current_database()
    ) THEN
        RETURN;
    END IF;
    -- The last step would find that too, but only after calls have waited for all others.
    IF EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_rewrite'::regclass AND refobjid = 'journal'::regclass) THEN
        RAISE 'a view depends on the table journal: drop it, and create it again afterwards';
    END IF;
    BEGIN
        LOCK TABLE journal NOWAIT;
    EXCEPTION WHEN lock_not_available THEN
        RETURN;
    END;
    IF journal_format() <> 1 THEN
        RETURN;
    END IF;

    SELECT tableoid INTO STRICT kept FROM journal
    WHERE body IS NOT NULL AND seq >= (SELECT base FROM journal ORDER BY seq DESC LIMIT 1) ORDER BY seq LIMIT 1;
    ALTER TABLE journal RENAME TO journal_former;
    ALTER INDEX journal_pkey RENAME TO journal_former_pkey;
    EXECUTE format('ALTER TABLE journal_former DETACH PARTITION %s', kept);
    EXECUTE format('ALTER TABLE %s RENAME TO journal', kept);
    -- A last row without a body says that the record is in the next partition.
    DELETE FROM journal WHERE seq = (SELECT max(seq) FROM journal) AND body IS NULL;
    newest := (SELECT max(seq) FROM journal);
    ALTER TABLE journal DROP COLUMN part;
    ALTER TABLE journal ADD PRIMARY KEY (seq), ALTER body SET NOT NULL;
    INSERT INTO journal (seq, base, written, timeline, written_by, writer, cluster, body)
    SELECT seq, base, written, timeline,
        CASE WHEN xmin = written_by THEN pg_current_xact_id()::xid ELSE written_by END, writer, cluster, body
    FROM journal_former WHERE seq > newest AND body IS NOT NULL;

    FOR one IN
        SELECT privilege_type, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS role
        FROM pg_class, aclexplode(relacl) WHERE oid = 'journal_former'::regclass
    LOOP
        EXECUTE format('GRANT %s ON journal TO %s', one.privilege_type, one.role);
    END LOOP;
    DROP TABLE journal_former;
    -- An older process that is still connected then fails, connects again, and finds the new format.
    -- Restoring an old dump over format 2 leaves the routines of both.
    FOR one IN
        SELECT oid::regprocedure AS name FROM pg_proc
        WHERE pronamespace = (SELECT relnamespace FROM pg_class WHERE oid = 'journal'::regclass)
        AND proname ~ '^journal_(append|since|look|free|add_part|timeline|begin|first)$'
    LOOP
        EXECUTE format('DROP ROUTINE %s', one.name);
    END LOOP;

    @schema.sql@

    -- This process may have logged in as a member of the owner, which must still be able to restore dumps.
    owner := (SELECT relowner FROM pg_class WHERE oid = 'processes'::regclass);
    EXECUTE format('ALTER TABLE journal OWNER TO %s', owner);
    FOR one IN SELECT unnest('{begin,first,append,since,look}'::text[]) AS name LOOP
        EXECUTE format('ALTER ROUTINE journal_%s OWNER TO %s', one.name, owner);
    END LOOP;
END $migration$;
