/*  collector - the I/O actor "usage" of a master, which keeps what ranks and workers use */
#include "actors/usage/collector.h"

#include "actors/protocol/messages/api.h"
#include "actors/protocol/tables/ledger.h"
#include "actors/usage/gauges.h"
#include "actors/usage/usage_table.h"
#include "runtime/durable_file.h"

#include <math.h>
#include <stdio.h>

enum {
    TRIM_MS = 60000,
    TRIMS_PER_SAVE = 10,
    FILE_BYTES_MAX = 128 << 20,
    GAUGES_BYTES_MAX = 32 << 20,
    REMOTE_SERIES_MAX = 2048 /* a larger answer would delay Raft's messages */
};

typedef struct {
    const usage_collector_args_t *args;
    usage_table_t table;
    bool is_changed; /* since the file was written */
} collector_t;

/*  ---- samples --------------------------------------------------------------------------- */

typedef struct {
    usage_table_t *table;
    const usage_sample_t *sample;
    worker_t worker;
    int64_t now_ms;
} intake_t;

static void add_gpu (const intake_t *self, usage_series_t series, int64_t position, int64_t index)
{
    const usage_figures_t *used = usage_sample_find_gpu (self->sample, index);
    if (!used)
        return;
    series.gpu = position;
    series.gpu_index = index;
    series.now = *used;
    for (size_t i = 0; i < self->worker.gpus.count; i++)
        if ((int64_t)self->worker.gpus.items[i].index == index)
            series.memory_total = self->worker.gpus.items[i].memory;
    usage_table_add (self->table, &series, self->now_ms);
}

/*  Keeps the limits of the record, whatever a worker sends. */
static usage_figures_t add_up_ranks (const usage_sample_t *sample)
{
    usage_figures_t sum = usage_unknown;
    double cores = 0, memory = 0;
    for (size_t i = 0; i < sample->ranks.count; i++) {
        cores += fmax (sample->ranks.items[i].used.cores, 0);
        memory += fmax ((double)sample->ranks.items[i].used.memory, 0);
    }
    sum.cores = fmin (cores, 65536);
    sum.memory = (int64_t)fmin (memory, 1e15);
    return sum;
}

static void add_machine (const intake_t *self)
{
    const usage_series_t series = {.job_id = "",
                                   .gpu = -1,
                                   .worker = self->worker.name,
                                   .gpu_index = -1,
                                   .memory_total = self->sample->memory_total,
                                   .now = self->sample->machine};
    usage_series_t sum = series;
    sum.of_ranks = true;
    sum.now = add_up_ranks (self->sample);
    usage_table_forget_former (self->table, series.worker, self->worker.joined_ms, self->now_ms);
    usage_table_add (self->table, &series, self->now_ms);
    usage_table_add (self->table, &sum, self->now_ms);
    for (size_t i = 0; i < self->worker.gpus.count; i++) {
        const int64_t index = (int64_t)self->worker.gpus.items[i].index;
        add_gpu (self, series, index, index);
    }
}

static void add_rank (const intake_t *self, const rank_sample_t *rank, const task_t *task)
{
    const usage_series_t series = {.job_id = rank->job_id,
                                   .rank = rank->rank,
                                   .gpu = -1,
                                   .worker = self->worker.name,
                                   .gpu_index = -1,
                                   .now = rank->used};
    if (!task_is_placed (task) || task->attempt != rank->attempt ||
        !record_key_equal (&task->worker, &self->worker.key))
        return;
    usage_table_add (self->table, &series, self->now_ms);
    for (size_t i = 0; i < task->gpus.count; i++)
        add_gpu (self, series, (int64_t)i, task->gpus.items[i]);
}

static void take_sample (collector_t *self, const message_t *message, int64_t now_ms,
                         arena_t *arena)
{
    nexus_error_t error;
    intake_t intake = {.table = &self->table, .sample = message->body, .now_ms = now_ms};
    tables_txn_t *txn = tables_begin (self->args->tables, false, &error);
    if (!txn)
        return;
    if (ledger_get (txn, LEDGER_WORKERS, ledger_key_node (&message->from.node), arena,
                    &intake.worker, &error) > 0) {
        add_machine (&intake);
        for (size_t i = 0; i < intake.sample->ranks.count; i++) {
            const rank_sample_t *rank = &intake.sample->ranks.items[i];
            task_t task;
            if (ledger_get (txn, LEDGER_TASKS, ledger_key_number (rank->job_id, rank->rank), arena,
                            &task, &error) > 0)
                add_rank (&intake, rank, &task);
        }
        self->is_changed = true;
    }
    tables_abort (&txn);
}

/*  ---- the file -------------------------------------------------------------------------- */

static void save (collector_t *self, context_t *ctx)
{
    if (!self->is_changed)
        return;
    nexus_error_t error = {NEXUS_EXHAUSTED, "it does not fit into memory"};
    buffer_t bytes = {.limit = FILE_BYTES_MAX};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const usage_report_t all = usage_table_list (&self->table, context_wall_ms (ctx), &arena);
    record_encode (&usage_report_record, &all, &bytes);
    self->is_changed = arena.failed || bytes.failed ||
                       file_replace (self->args->path, bytes.data, bytes.size, 0600, &error);
    if (self->is_changed)
        log_warning (context_log (ctx), "cannot save the history of what ranks and workers use",
                     LOG_TEXT ("reason", error.text));
    buffer_free (&bytes);
    arena_reset (&arena);
}

static void load (collector_t *self, context_t *ctx)
{
    FILE *file = fopen (self->args->path, "re");
    if (!file)
        return;
    buffer_t bytes = {.limit = FILE_BYTES_MAX};
    char piece[8192];
    while (!bytes.failed && !feof (file) && !ferror (file))
        buffer_append (&bytes, piece, fread (piece, 1, sizeof (piece), file));
    (void)fclose (file);
    nexus_error_t error;
    usage_report_t all;
    arena_t arena;
    arena_init (&arena, FILE_BYTES_MAX, NULL, 0);
    if (record_decode (&usage_report_record, bytes.data, bytes.size, &arena, &all, &error))
        log_warning (context_log (ctx),
                     "the history of what ranks and workers use is damaged; a new one begins",
                     LOG_TEXT ("file", self->args->path), LOG_TEXT ("reason", error.text));
    else
        for (size_t i = 0; i < all.series.count; i++)
            usage_table_restore (&self->table, &all.series.items[i]);
    buffer_free (&bytes);
    arena_reset (&arena);
}

/*  ---- the actor ------------------------------------------------------------------------- */

static void collector_receive (void *state, context_t *ctx, const message_t *message)
{
    collector_t *self = state;
    const int64_t now_ms = context_wall_ms (ctx);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    if (message_body (message, usage_sample)) {
        take_sample (self, message, now_ms, &arena);
    } else if (message_body (message, usage_get)) {
        const usage_get_t *get = message->body;
        usage_table_forget_former (&self->table, get->worker, get->joined_ms, now_ms);
        usage_report_t report = usage_table_query (&self->table, get, now_ms, &arena);
        if (message->role != ROLE_LOCAL && report.series.count > REMOTE_SERIES_MAX)
            report = (usage_report_t){0};
        context_reply (ctx, message, &usage_report_record, &report);
    } else if (message_body (message, metrics_request) && message->role == ROLE_LOCAL) {
        const usage_report_t all = usage_table_list (&self->table, now_ms, &arena);
        buffer_t text = {.limit = GAUGES_BYTES_MAX};
        gauges_render (&all, &text);
        context_reply (ctx, message, &metrics_text_record,
                       &(metrics_text_t){{text.data, text.size}});
        buffer_free (&text);
    }
    arena_reset (&arena);
}

static void collector_timer (void *state, context_t *ctx, uint64_t timer, uint64_t trims)
{
    collector_t *self = state;
    (void)timer;
    usage_table_trim (&self->table, context_wall_ms (ctx));
    if (trims % TRIMS_PER_SAVE == 0)
        save (self, ctx);
    context_after (ctx, MS_TO_NS (TRIM_MS), trims + 1);
}

static int collector_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    collector_t *self = state;
    (void)error;
    self->args = args;
    load (self, ctx);
    context_after (ctx, MS_TO_NS (TRIM_MS), 1);
    return 0;
}

static void collector_stop (void *state, context_t *ctx)
{
    collector_t *self = state;
    save (self, ctx);
    usage_table_free (&self->table);
}

const behaviour_t usage_collector_behaviour = {
    .name = "usage",
    .state_size = sizeof (collector_t),
    .start = collector_start,
    .receive = collector_receive,
    .timer = collector_timer,
    .stop = collector_stop,
};
