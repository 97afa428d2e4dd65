//! The tables of run history.

use tidegate_store::sqlite::DatabaseFormat;

/// The SQL script that creates the tables of run history.
///
/// Every row has the log entry that created it (`log_index`), and rows that can change have the entry that last changed
/// them (`changed`). Copies find changed rows by these columns. Times are microseconds since 1970 by the leader's
/// clock, except `started`, which is by the node's clock. `submit`, `report` and `what` are the scheduler's types in
/// MessagePack.
///
/// Do not edit comments inside of a statement: SQLite stores them in the database.
const SCHEMA: &str = "
    CREATE TABLE applied (
        -- How far the projection has come: events of entries before `log_index`, and `events` of that entry.
        log_index INTEGER NOT NULL,
        events INTEGER NOT NULL,
        floor INTEGER NOT NULL DEFAULT 0,  -- rows of `gone` up to this entry are no longer kept
        needs INTEGER,                     -- entries up to this one are missing, and come from a peer
        copy BLOB                          -- how far a copy from a peer has come that is not finished
    );
    INSERT INTO applied (log_index, events) VALUES (0, 0);

    CREATE TABLE runs (
        run INTEGER PRIMARY KEY,
        log_index INTEGER NOT NULL,
        workspace TEXT NOT NULL,
        name TEXT NOT NULL,
        experiment TEXT NOT NULL,
        pool TEXT NOT NULL,
        display_name TEXT,
        elements INTEGER NOT NULL,
        submit BLOB NOT NULL,       -- without the body, which is a blob
        submitted INTEGER NOT NULL,
        started INTEGER,            -- when its first command did
        ended INTEGER,
        ending TEXT,                -- Completed, Failed, Canceled; NULL while it goes on
        cancel_requested INTEGER NOT NULL DEFAULT 0,
        completed INTEGER NOT NULL DEFAULT 0,
        failed INTEGER NOT NULL DEFAULT 0,
        canceled INTEGER NOT NULL DEFAULT 0,
        changed INTEGER NOT NULL
    );
    CREATE INDEX runs_by_change ON runs (changed);
    CREATE INDEX runs_by_name ON runs (workspace, name);
    CREATE INDEX runs_by_experiment ON runs (workspace, experiment);

    CREATE TABLE tags (run INTEGER NOT NULL, key TEXT NOT NULL, value TEXT, PRIMARY KEY (run, key)) WITHOUT ROWID;
    CREATE INDEX tags_by_key ON tags (key, value, run);

    CREATE TABLE attempts (
        fence INTEGER PRIMARY KEY,
        log_index INTEGER NOT NULL,
        run INTEGER NOT NULL,
        element INTEGER NOT NULL,
        attempt INTEGER NOT NULL,
        node INTEGER NOT NULL,
        placed INTEGER NOT NULL,
        ended INTEGER,
        reason TEXT,                -- why it is not the element's result; NULL for the one that is
        report BLOB,
        changed INTEGER NOT NULL
    );
    CREATE INDEX attempts_by_change ON attempts (changed);
    CREATE INDEX attempts_by_run ON attempts (run, element);

    -- Elements that ended on their own.
    CREATE TABLE elements (
        run INTEGER NOT NULL,
        element INTEGER NOT NULL,
        log_index INTEGER NOT NULL,
        ended INTEGER NOT NULL,
        ending TEXT NOT NULL,
        fence INTEGER,              -- the attempt that is its result, if one is
        reason TEXT,
        PRIMARY KEY (run, element)
    ) WITHOUT ROWID;
    CREATE INDEX elements_by_change ON elements (log_index, run, element);

    -- Elements first..past that were cancelled together while they were queued. A row in `elements` takes precedence.
    CREATE TABLE canceled (
        run INTEGER NOT NULL,
        first INTEGER NOT NULL,
        past INTEGER NOT NULL,
        log_index INTEGER NOT NULL,
        ended INTEGER NOT NULL,
        changed INTEGER NOT NULL,
        PRIMARY KEY (run, first)
    ) WITHOUT ROWID;
    CREATE INDEX canceled_by_change ON canceled (changed, run, first);

    -- The newest checkpoint of each element: the digest of a folder tree.
    CREATE TABLE checkpoints (
        run INTEGER NOT NULL,
        element INTEGER NOT NULL,
        log_index INTEGER NOT NULL,
        wall INTEGER NOT NULL,
        content BLOB NOT NULL,
        PRIMARY KEY (run, element)
    ) WITHOUT ROWID;
    CREATE INDEX checkpoints_by_change ON checkpoints (log_index, run, element);

    -- Events that the tables above do not contain.
    CREATE TABLE events (
        log_index INTEGER NOT NULL,
        position INTEGER NOT NULL,
        wall INTEGER NOT NULL,
        run INTEGER,
        node INTEGER,
        what BLOB NOT NULL,
        PRIMARY KEY (log_index, position)
    ) WITHOUT ROWID;
    CREATE INDEX events_by_run ON events (run, log_index, position) WHERE run IS NOT NULL;
    CREATE INDEX events_by_node ON events (node, log_index, position) WHERE node IS NOT NULL;

    -- Removed rows: those of a retried element, of all elements of a run that did not complete (`element` -1), or
    -- of a whole run (`element` -2).
    CREATE TABLE gone (
        changed INTEGER NOT NULL,
        run INTEGER NOT NULL,
        element INTEGER NOT NULL,
        PRIMARY KEY (changed, run, element)
    ) WITHOUT ROWID;

    PRAGMA user_version = 3;
";

/// The SQL script that upgrades the schema from version 1, which did not record changes and removed rows, to version 2.
/// All rows count as changed by the current log entry, so other controllers copy the whole history.
const FROM_1_TO_2: &str = "
    ALTER TABLE applied ADD COLUMN floor INTEGER NOT NULL DEFAULT 0;
    ALTER TABLE applied ADD COLUMN needs INTEGER;
    ALTER TABLE applied ADD COLUMN copy BLOB;
    UPDATE applied SET floor = log_index;

    ALTER TABLE runs ADD COLUMN changed INTEGER NOT NULL DEFAULT 0;
    ALTER TABLE attempts ADD COLUMN changed INTEGER NOT NULL DEFAULT 0;
    ALTER TABLE canceled ADD COLUMN changed INTEGER NOT NULL DEFAULT 0;
    UPDATE runs SET changed = (SELECT log_index FROM applied);
    UPDATE attempts SET changed = (SELECT log_index FROM applied);
    UPDATE canceled SET changed = (SELECT log_index FROM applied);

    CREATE INDEX runs_by_change ON runs (changed);
    CREATE INDEX attempts_by_change ON attempts (changed);
    CREATE INDEX elements_by_change ON elements (log_index, run, element);
    CREATE INDEX canceled_by_change ON canceled (changed, run, first);
    CREATE TABLE gone (
        changed INTEGER NOT NULL,
        run INTEGER NOT NULL,
        element INTEGER NOT NULL,
        PRIMARY KEY (changed, run, element)
    ) WITHOUT ROWID;

    PRAGMA user_version = 2;
";

/// The SQL script that upgrades the schema from version 2 to 3 by adding the table of checkpoints.
const FROM_2_TO_3: &str = "
    CREATE TABLE checkpoints (
        run INTEGER NOT NULL,
        element INTEGER NOT NULL,
        log_index INTEGER NOT NULL,
        wall INTEGER NOT NULL,
        content BLOB NOT NULL,
        PRIMARY KEY (run, element)
    ) WITHOUT ROWID;
    CREATE INDEX checkpoints_by_change ON checkpoints (log_index, run, element);

    PRAGMA user_version = 3;
";

/// The SQL script that adds indexes and tables without changing the schema version.
///
/// The index `runs_by_state` serves lists of runs: it is sorted by run within each state, and has all columns that
/// filters compare. It replaces `runs_going_on`. A second index serves the audit log, and a third one all other events,
/// which are rare among the audit log's entries.
///
/// The script then creates the tables of [tracking](super::tracking). They stay empty until no controller runs an older
/// release, so they need no new version either. Their times are milliseconds, as MLflow's are.
const ADDITIONS: &str = "
    CREATE INDEX IF NOT EXISTS runs_by_state
        ON runs (ending, run, workspace, experiment, pool, name, display_name, submitted);
    CREATE INDEX IF NOT EXISTS events_of_cluster
        ON events (log_index, position) WHERE run IS NULL AND node IS NULL;
    CREATE INDEX IF NOT EXISTS events_of_runs_and_nodes
        ON events (log_index, position) WHERE coalesce(run, node) IS NOT NULL;
    DROP INDEX IF EXISTS runs_going_on;

-- The derived rows that were added for the runs of earlier releases. Each controller does this itself.
CREATE TABLE IF NOT EXISTS backfills (name TEXT PRIMARY KEY) WITHOUT ROWID;

-- Experiments, tracked runs and logged models.
CREATE TABLE IF NOT EXISTS tracked (
    id INTEGER PRIMARY KEY,
    workspace TEXT NOT NULL,
    kind INTEGER NOT NULL,
    key TEXT NOT NULL,          -- the id that clients know
    experiment TEXT NOT NULL,   -- the key of its experiment; an experiment's own
    name TEXT NOT NULL,
    user TEXT NOT NULL,         -- as the client states it
    owner TEXT NOT NULL,
    status TEXT NOT NULL,
    started INTEGER NOT NULL,
    ended INTEGER,              -- of experiments and models: the last change
    deleted INTEGER NOT NULL,
    location TEXT NOT NULL,     -- the URI of its artifacts
    job INTEGER,
    element INTEGER,            -- NULL unless the job is an array
    fence INTEGER,              -- the attempt that made it; NULL for the job's own run
    changed INTEGER NOT NULL
);
CREATE UNIQUE INDEX IF NOT EXISTS tracked_by_key ON tracked (workspace, kind, key);
CREATE INDEX IF NOT EXISTS tracked_by_experiment ON tracked (workspace, kind, experiment);
CREATE INDEX IF NOT EXISTS tracked_by_name ON tracked (workspace, name) WHERE kind = 0;
CREATE INDEX IF NOT EXISTS tracked_by_job ON tracked (job) WHERE job IS NOT NULL;
CREATE INDEX IF NOT EXISTS tracked_by_change ON tracked (changed);

-- Parameters, tags, files and the summaries of metrics. A removed value keeps its row, with `data` NULL.
CREATE TABLE IF NOT EXISTS tracked_values (
    id INTEGER PRIMARY KEY,
    item INTEGER NOT NULL,
    kind INTEGER NOT NULL,
    key TEXT NOT NULL,
    attempt INTEGER NOT NULL,
    changed INTEGER NOT NULL,
    data BLOB
);
CREATE UNIQUE INDEX IF NOT EXISTS tracked_values_by_key ON tracked_values (item, kind, key);
CREATE INDEX IF NOT EXISTS tracked_files ON tracked_values (kind) WHERE kind = 3;
CREATE INDEX IF NOT EXISTS tracked_values_by_change ON tracked_values (changed);

-- Points of one metric and attempt, packed, with the bounds of their steps and times.
CREATE TABLE IF NOT EXISTS tracked_points (
    id INTEGER PRIMARY KEY,
    item INTEGER NOT NULL,
    metric INTEGER NOT NULL,    -- its row in `tracked_values`
    attempt INTEGER NOT NULL,
    first_step INTEGER NOT NULL,
    last_step INTEGER NOT NULL,
    first_time INTEGER NOT NULL,
    last_time INTEGER NOT NULL,
    changed INTEGER NOT NULL,
    data BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS tracked_points_by_time
ON tracked_points (item, metric, attempt, last_time, last_step, first_time, first_step);
CREATE INDEX IF NOT EXISTS tracked_points_by_change ON tracked_points (changed);
";

/// The schema and settings of the history database. Commits are not synced, because the log has all events since the
/// last flush.
pub(crate) const FORMAT: DatabaseFormat = DatabaseFormat {
    schema: SCHEMA,
    version: 3,
    upgrades: &[FROM_1_TO_2, FROM_2_TO_3],
    indexes: ADDITIONS,
    synchronous: "NORMAL",
    autocheckpoint: 4000,
    checks_pages: true,
};
