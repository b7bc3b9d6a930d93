/*  ledger_fixture - a ledger in memory for tests: commands in, records out, and what must always
    hold
 */
#pragma once

#include "actors/ledger/apply.h"
#include "actors/protocol/tables/ledger_check.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/*  Fuzz targets use this too: no cmocka here. */
#define WORLD_FAIL(...) (fprintf (stderr, __VA_ARGS__), fputc ('\n', stderr), abort ())

typedef struct {
    tables_t *tables;
    requests_t *requests;
    uint64_t index; /* of the command applied last */
    arena_t arena;  /* of what was read; until the end of the test */
    uint64_t changed;
    char value[LEDGER_VALUE_MAX];
    nexus_error_t error;
} ledger_fixture_t;

static inline record_key_t key_of (unsigned n)
{
    record_key_t key = {{0}};
    key.bytes[0] = (uint8_t)(n >> 8);
    key.bytes[1] = (uint8_t)n;
    key.bytes[31] = 1;
    return key;
}

static inline void ledger_fixture_init (ledger_fixture_t *self)
{
    *self = (ledger_fixture_t){.tables = tables_open_memory (ledger_table_names, LEDGER_TABLES),
                               .requests = requests_new (1)};
    arena_init (&self->arena, 0, NULL, 0);
}

static inline void ledger_fixture_clear (ledger_fixture_t *self)
{
    requests_destroy (&self->requests);
    tables_close (&self->tables);
    arena_reset (&self->arena);
}

/*  ---- commands in ----------------------------------------------------------- */

/*  The code of a refusal; NEXUS_OK if it was applied. As the ledger actor does it. */
static inline nexus_code_t ledger_fixture_apply_bytes (ledger_fixture_t *self, const uint8_t *data,
                                                       size_t size)
{
    nexus_error_t error = {NEXUS_OK, ""};
    tables_txn_t *txn = tables_begin (self->tables, true, &error);
    kv_sizes_t sizes = {.total.changed = false};
    audit_tree_t tree = {.read = false};
    ledger_writer_t writer = {
        .txn = txn, .requests = self->requests, .kv_sizes = &sizes, .audit = &tree};
    int rc = ledger_apply (&writer, ++self->index, (slice_t){data, size}, self->value, &error);
    self->changed = writer.changed;
    if (writer.fatal || requests_flush (self->requests, txn, &error) ||
        kv_sizes_flush (&sizes, txn, &error) || audit_tree_flush (&tree, txn, &error))
        WORLD_FAIL ("the tables failed: %s", error.text);
    const uint64_t audit = UINT64_C (1) << LEDGER_AUDIT | UINT64_C (1) << LEDGER_AUDIT_HASHES;
    if (rc && (error.code == NEXUS_OK || !error.text[0] || self->changed & ~audit))
        WORLD_FAIL ("a refusal without a reason, or with a trace: %s", error.text);
    if (tables_commit (&txn, NULL))
        WORLD_FAIL ("the tables can't commit");
    self->error = error;
    return rc ? error.code : NEXUS_OK;
}

/*  The tables say that they have everything up to world->index, as the ledger actor has them
    say. */
static inline void ledger_fixture_mark (ledger_fixture_t *self)
{
    tables_txn_t *txn = tables_begin (self->tables, true, NULL);
    if (ledger_put_number (txn, LEDGER_META, ledger_key_text (LEDGER_APPLIED), self->index, NULL) ||
        tables_commit (&txn, NULL))
        WORLD_FAIL ("the tables can't commit");
}

static inline nexus_code_t ledger_fixture_apply (ledger_fixture_t *self, const record_t *kind,
                                                 const void *command)
{
    buffer_t bytes = {0};
    command_encode (kind, command, &bytes);
    nexus_code_t code = ledger_fixture_apply_bytes (self, bytes.data, bytes.size);
    buffer_free (&bytes);
    return code;
}

#define COMMAND(fixture, kind, ...) \
    ledger_fixture_apply (fixture, &kind##_record, &(kind##_t){__VA_ARGS__})

/*  ---- records out ------------------------------------------------------------ */

static inline bool ledger_fixture_get (ledger_fixture_t *self, ledger_table_t table,
                                       ledger_key_t key, void *value)
{
    tables_txn_t *txn = tables_begin (self->tables, false, NULL);
    nexus_error_t error;
    int found = ledger_get (txn, table, key, &self->arena, value, &error);
    tables_abort (&txn);
    if (found < 0)
        WORLD_FAIL ("%s", error.text);
    return found > 0;
}

static inline job_t ledger_fixture_job (ledger_fixture_t *self, const char *id)
{
    job_t job;
    if (!ledger_fixture_get (self, LEDGER_JOBS, ledger_key_text (id), &job))
        WORLD_FAIL ("no job %s", id);
    return job;
}

static inline task_t ledger_fixture_task (ledger_fixture_t *self, const char *job, uint64_t rank)
{
    task_t task;
    if (!ledger_fixture_get (self, LEDGER_TASKS, ledger_key_number (job, rank), &task))
        WORLD_FAIL ("no rank %" PRIu64 " of %s", rank, job);
    return task;
}

static inline shard_t ledger_fixture_shard (ledger_fixture_t *self, const char *job, uint64_t index)
{
    shard_t shard;
    if (!ledger_fixture_get (self, LEDGER_SHARDS, ledger_key_number (job, index), &shard))
        WORLD_FAIL ("no shard %" PRIu64 " of %s", index, job);
    return shard;
}

static inline worker_t ledger_fixture_worker (ledger_fixture_t *self, unsigned n)
{
    worker_t worker;
    record_key_t key = key_of (n);
    if (!ledger_fixture_get (self, LEDGER_WORKERS, ledger_key_node (&key), &worker))
        WORLD_FAIL ("no worker %u", n);
    return worker;
}

/*  ---- what must always hold --------------------------------------------------- */

static inline bool same_key (const record_key_t *a, const record_key_t *b)
{
    return memcmp (a, b, sizeof (*a)) == 0;
}

static inline void ledger_fixture_check (ledger_fixture_t *self,
                                         int (*check) (tables_txn_t *, nexus_error_t *))
{
    nexus_error_t error;
    tables_txn_t *txn = tables_begin (self->tables, false, NULL);
    if (check (txn, &error))
        WORLD_FAIL ("%s", error.text);
    tables_abort (&txn);
}

/*  For workers that never shrink. */
static inline void ledger_fixture_expect_sound (ledger_fixture_t *self)
{
    ledger_fixture_check (self, ledger_check);
    ledger_fixture_check (self, ledger_check_claims);
}

static inline bool ledger_fixture_dump_one (void *context, slice_t key, slice_t value)
{
    buffer_t *out = context;
    buffer_append (out, &key.size, sizeof (key.size));
    buffer_append (out, key.data, key.size);
    buffer_append (out, &value.size, sizeof (value.size));
    if (value.size)
        buffer_append (out, value.data, value.size);
    return true;
}

/*  All tables as bytes. */
static inline void ledger_fixture_dump (tables_t *tables, buffer_t *out)
{
    tables_txn_t *txn = tables_begin (tables, false, NULL);
    for (size_t table = 0; table < LEDGER_TABLES; table++) {
        size_t count = tables_count (txn, table);
        buffer_append (out, &count, sizeof (count));
        tables_each (txn, table, (slice_t){NULL, 0}, (slice_t){NULL, 0}, ledger_fixture_dump_one,
                     out);
    }
    tables_abort (&txn);
}
