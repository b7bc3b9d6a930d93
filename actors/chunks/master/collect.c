/*  collect - compares the store with the ledger

    Lists the bundles that jobs use: the files of a job, and the outputs of its runs; or the newest
    checkpoints of its ranks. Then
    it takes one bundle after another, and fetches what is missing. At the end it deletes the chunks
    that no bundle names. Chunks of an upload that has no job yet were used recently, so they stay.

    If the store is full, more gives way: the files of jobs that have ended, unless a sender has asked
    for them since, and uploads that were refused or have stood still for an hour. A sender that
    needs one of these after all learns that when its bundle is checked, before anything is
    acknowledged. From that check until the ledger lists the bundle, a pin keeps it.

    Large checkpoints that follow each other quickly would fill the disk in the minutes for which
    unused chunks stay. So one that the ledger has replaced is deleted at once, unless workers are
    reading checkpoints: a rank that starts may still need it.

    Of a job that has ended, only the submitted files expire. Its outputs and the models that the ledger lists stay
    until a purge, and so do the program's own checkpoints unless the job has succeeded. A model is one file of a
    copy, so a claim can be on a part of a bundle.

    After a purge, the next comparison also lists the bundles of purged jobs, with the weakest claim of
    all. A chunk that has no other claim is deleted at once. If an upload has counted on that chunk, the
    check of its bundle fails, as in a full store. Models that were dropped for room go in the same way.

    How long ago a job ended is measured with the cluster clock, because the time of day of masters
    can differ. */
#include "actors/chunks/master/chunks_private.h"

#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/tables/job_models.h"
#include "actors/protocol/tables/purge.h"

#include <stdlib.h>
#include <string.h>

enum {
    PERIOD_MS = 600000,
    CHECKPOINTS_PERIOD_MS = 60000,
    RETRY_MS = 30000,
    PAGE = 256,               /* jobs that are read at once */
    UPLOAD_MS_MAX = 86400000, /* time between an upload and its job */
    STALLED_MS = 3600000,     /* the same in a full store */
    PIN_MS = 120000,
    COMMIT_MS = 10000,  /* a bundle that was checked so long before another is recorded before it */
    PINNED_MS = 1000,   /* until a purge looks again at a bundle that was checked a moment ago */
    READING_MS = 30000, /* after a worker has read a chunk */
    PINS_MAX = 4096,
    BUNDLES_MAX = 1 << 20
};

void collect_soon (chunks_t *self, context_t *ctx, int64_t delay_ms)
{
    if (self->collect.running || self->collect.tight) {
        self->collect.again = true;
        return;
    }
    context_cancel (ctx, self->collect.timer);
    self->collect.timer = context_after (ctx, MS_TO_NS (delay_ms), TIMER_COLLECT);
}

/*  ---- pins ---------------------------------------------------------------------------------- */

static void drop_pin (collect_t *self, const record_key_t *bundle, int64_t checked_ms_max)
{
    for (size_t i = 0; i < self->pins.count; i++)
        if (record_key_equal (&self->pins.items[i].name, bundle) &&
            self->pins.items[i].checked_ms <= checked_ms_max) {
            array_remove (&self->pins, i);
            return;
        }
}

static bool is_older (const pin_t *pin, const context_t *ctx, int64_t age_ms)
{
    return context_now (ctx) - pin->checked_ns > MS_TO_NS (age_ms);
}

/*  The pin of a checkpoint stays as long as its chunks would. It tells that these are of no upload. */
static void expire_pins (chunks_t *self, context_t *ctx)
{
    collect_t *collect = &self->collect;
    const int64_t age_ms = self->args->checkpoints ? CHECKPOINT_UNUSED_MS : PIN_MS;
    while (collect->pins.count == PINS_MAX ||
           (collect->pins.count && is_older (collect->pins.items, ctx, age_ms)))
        array_remove (&collect->pins, 0);
}

void collect_pin (chunks_t *self, context_t *ctx, const record_key_t *bundle)
{
    drop_pin (&self->collect, bundle, INT64_MAX);
    expire_pins (self, ctx);
    *array_add (&self->collect.pins) = (pin_t){*bundle, chunk_store_now_ms (), context_now (ctx)};
}

/*  ---- what jobs use ------------------------------------------------------------------------- */

static int64_t rank_claim (const need_t *claim)
{
    return claim->use == USE_OTHER ? claim->ended_ms : INT64_MAX - claim->use;
}

/*  Only the claim of a purged job is negative. Of several, the newest purge gets the chunk. */
static need_t claim_purged (const job_t *job)
{
    return (need_t){USE_OTHER, INT64_MIN + job->purged_ms, job->number};
}

static bool is_purged (const need_t *claim)
{
    return rank_claim (claim) < 0;
}

static bool is_purging (const collect_t *self)
{
    return self->purge_seen != self->purge_done;
}

static void add_part (collect_t *self, const record_key_t *bundle, const char *part, need_t claim)
{
    if (record_key_is_zero (bundle))
        return;
    part = *part ? arena_strdup (&self->parts, part) : PART_ALL;
    if (part && self->bundles.count < BUNDLES_MAX)
        *array_add (&self->bundles) = (claimed_bundle_t){*bundle, claim, part};
    else
        self->incomplete = true;
}

static void add_bundle (collect_t *self, const record_key_t *bundle, need_t claim)
{
    add_part (self, bundle, PART_ALL, claim);
}

static int list_tasks (tables_txn_t *txn, const job_t *job, arena_t *arena, task_t **ret_tasks,
                       size_t *ret_count, nexus_error_t *error)
{
    *ret_count = 0;
    return ledger_has_rows (txn, job->id)
               ? ledger_list_all_tasks (txn, job->id, arena, ret_tasks, ret_count, error)
               : 0;
}

static bool is_expired (const chunks_t *self, tables_txn_t *txn, const job_t *job)
{
    int64_t clock_ms = (int64_t)ledger_number (txn, LEDGER_CLOCK);
    return job_phase_ended ((job_phase_t)job->phase) &&
           clock_ms - job->ended_clock_ms >= (int64_t)self->args->config->keep_ms;
}

static int add_files (chunks_t *self, tables_txn_t *txn, const job_t *job, arena_t *arena,
                      nexus_error_t *error)
{
    const bool expired = is_expired (self, txn, job);
    const need_t of_run =
        job->purged_ms ? claim_purged (job) : (need_t){USE_OUTPUTS, 0, job->number, expired};
    const bool ended = job_phase_ended ((job_phase_t)job->phase);
    task_t *tasks = NULL;
    size_t count = 0;
    if (job->purged_ms && !is_purging (&self->collect))
        return 0;
    int rc = list_tasks (txn, job, arena, &tasks, &count, error);
    const need_t of_job = {ended ? USE_OTHER : USE_JOBS, job->ended_ms, job->number};
    if (!expired)
        add_bundle (&self->collect, &job->spec.bundle, job->purged_ms ? of_run : of_job);
    drop_pin (&self->collect, &job->spec.bundle, job->submitted_ms);
    for (size_t i = 0; !rc && i < count; i++)
        for (size_t k = 0; k < tasks[i].runs.count; k++)
            add_bundle (&self->collect, &tasks[i].runs.items[k].outputs, of_run);
    return rc;
}

static void add_models (collect_t *self, const saved_model_t *models, size_t count, need_t claim)
{
    for (size_t i = 0; i < count; i++)
        add_part (self, &models[i].bundle, models[i].path, claim);
}

/*  Without a model, the checkpoints of the training may be those of an older release, which also resume. */
static int add_checkpoints (chunks_t *self, tables_txn_t *txn, const job_t *job, arena_t *arena,
                            nexus_error_t *error)
{
    collect_t *collect = &self->collect;
    const bool ended = job_phase_ended ((job_phase_t)job->phase);
    job_models_t row;
    task_t *tasks = NULL;
    size_t count = 0;
    const int found = job_models_get (txn, job->id, arena, &row, error);
    if (found < 0)
        return -1;
    const bool gone = job->purged_ms || row.emptied;
    if (gone ? !is_purging (collect) : ended && !found)
        return 0;
    const need_t claim = gone ? claim_purged (job) : (need_t){USE_OUTPUTS, 0, job->number};
    add_models (collect, row.models.items, row.models.count, claim);
    if (is_purging (collect))
        add_models (collect, row.dropped.items, row.dropped.count, claim_purged (job));
    const char *part = row.models.count && !gone ? PART_OWN : PART_ALL;
    for (size_t i = 0; i < job->origin.copies.count; i++)
        add_part (collect, &job->origin.copies.items[i].bundle, part, claim);
    if (job->phase == JOB_SUCCEEDED && !gone)
        return 0;
    const int rc = list_tasks (txn, job, arena, &tasks, &count, error);
    for (size_t i = 0; !rc && i < count; i++)
        add_part (collect, &tasks[i].checkpoint.bundle, ended ? part : PART_ALL, claim);
    return rc;
}

/*  Reads a page of jobs. *after is the last job of the page before, and then of this one. Returns
    the number of jobs, or -1. */
static int64_t add_page (chunks_t *self, ledger_key_t *after, nexus_error_t *error)
{
    arena_t arena;
    void *items;
    size_t count = 0;
    tables_txn_t *txn = tables_begin (self->args->tables, false, error);
    arena_init (&arena, 0, NULL, 0);
    int rc = txn ? ledger_list (txn, LEDGER_JOBS, NULL, after->size ? after : NULL, PAGE, &arena,
                                &items, &count, error)
                 : -1;
    for (size_t i = 0; !rc && i < count; i++) {
        const job_t *job = (const job_t *)items + i;
        arena_t rows;
        arena_init (&rows, 0, NULL, 0);
        rc = self->args->checkpoints ? add_checkpoints (self, txn, job, &rows, error)
                                     : add_files (self, txn, job, &rows, error);
        arena_reset (&rows);
        *after = ledger_key_text (job->id);
    }
    tables_abort (&txn);
    arena_reset (&arena);
    return rc ? -1 : (int64_t)count;
}

static int compare_bundles (const void *a, const void *b)
{
    const claimed_bundle_t *x = a, *y = b;
    int order = record_key_compare (&x->name, &y->name);
    int64_t first = rank_claim (&x->claim), second = rank_claim (&y->claim);
    return order ? order : (first < second) - (first > second);
}

/*  Keeps the strongest claim on each bundle, and after it those on other parts. */
static void merge_bundles (collect_t *self)
{
    claimed_bundle_t *items = self->bundles.items;
    size_t kept = 0;
    if (self->bundles.count)
        qsort (items, self->bundles.count, sizeof (*items), compare_bundles);
    for (size_t i = 0; i < self->bundles.count; i++)
        if (!kept || !record_key_equal (&items[kept - 1].name, &items[i].name) ||
            (*items[kept - 1].part && strcmp (items[kept - 1].part, items[i].part) != 0))
            items[kept++] = items[i];
    self->bundles.count = kept;
}

/*  ---- the chunks that stay ------------------------------------------------------------------ */

static uint64_t find_prefix (const record_key_t *name)
{
    uint64_t prefix;
    memcpy (&prefix, name->bytes, sizeof (prefix));
    return prefix;
}

static int compare_chunks (const void *a, const void *b)
{
    uint64_t x = ((const claimed_chunk_t *)a)->prefix, y = ((const claimed_chunk_t *)b)->prefix;
    return (x > y) - (x < y);
}

/*  Sorts the chunks, and keeps the strongest claim on each. */
static void merge_chunks (collect_t *self)
{
    claimed_chunk_t *items = self->keep.items;
    size_t kept = 0;
    if (self->keep.count)
        qsort (items, self->keep.count, sizeof (*items), compare_chunks);
    for (size_t i = 0; i < self->keep.count; i++)
        if (!kept || items[kept - 1].prefix != items[i].prefix)
            items[kept++] = items[i];
        else if (items[i].rank > items[kept - 1].rank)
            items[kept - 1] = items[i];
    self->keep.count = self->sorted = kept;
}

static claimed_chunk_t *find_chunk (const collect_t *self, const record_key_t *name)
{
    claimed_chunk_t key = {.prefix = find_prefix (name)};
    return self->sorted
               ? bsearch (&key, self->keep.items, self->sorted, sizeof (key), compare_chunks)
               : NULL;
}

/*  Keeps the chunks of a bundle. Moves those that no bundle has claimed as strongly to the start of
    names, and returns their number: many jobs have the same data. */
static size_t claim_chunks (collect_t *self, record_key_t *names, size_t count, const need_t *claim)
{
    int64_t rank = rank_claim (claim);
    size_t fresh = 0;
    for (size_t i = 0; i < count; i++) {
        claimed_chunk_t *known = find_chunk (self, &names[i]);
        if (!known || (claim->use != USE_OTHER && known->rank < rank))
            names[fresh++] = names[i];
        const claimed_chunk_t chunk = {find_prefix (&names[i]), rank, claim->job};
        if (!known)
            *array_add (&self->keep) = chunk;
        else if (known->rank < rank)
            *known = chunk;
    }
    if (self->keep.count > self->sorted + self->sorted / 2)
        merge_chunks (self);
    return fresh;
}

/*  ---- deleting ------------------------------------------------------------------------------ */

typedef struct {
    const collect_t *collect;
    usage_t *usage;
    int64_t unused_ms; /* a chunk without a claim is deleted if it was not used after this time */
    bool frees;        /* chunks with the weakest claim are deleted, too */
    uint64_t used[USES];
} sweep_t;

static bool stays (void *context, const record_key_t *name, uint64_t size, int64_t used_ms)
{
    sweep_t *sweep = context;
    const collect_t *collect = sweep->collect;
    const claimed_chunk_t *chunk = find_chunk (collect, name);
    use_t use =
        chunk && chunk->rank > INT64_MAX - USE_OTHER ? (use_t)(INT64_MAX - chunk->rank) : USE_OTHER;
    bool spare = chunk ? sweep->frees && use == USE_OTHER &&
                             (used_ms <= chunk->rank || used_ms <= sweep->unused_ms)
                       : used_ms <= sweep->unused_ms;
    const bool purged = chunk && chunk->rank < 0;
    if ((spare || purged) && !collect->incomplete && used_ms < collect->begun_ms) {
        if (purged)
            usage_count (&sweep->usage->freed, chunk->job, size);
        return false;
    }
    sweep->used[use] += size;
    usage_count (&sweep->usage->stored, chunk && !purged ? chunk->job : 0, size);
    return true;
}

static bool majority_is_connected (const voters_t *voters)
{
    voter_set_t set = 1;
    for (size_t i = 1; i < voters->count; i++)
        set |= (voter_set_t)voters->items[i].connected << i;
    return voters_are_majority (voters, set);
}

static int64_t find_unused_ms (const chunks_t *self)
{
    int64_t keep_ms = (int64_t)self->args->config->keep_ms;
    int64_t upload_ms = self->collect.tight ? STALLED_MS : UPLOAD_MS_MAX;
    return self->args->checkpoints ? CHECKPOINT_UNUSED_MS
           : keep_ms < upload_ms   ? keep_ms
                                   : upload_ms;
}

/*  Deletes what no job uses, if all lists of files could be read. */
static void sweep_store (chunks_t *self, context_t *ctx)
{
    collect_t *collect = &self->collect;
    sweep_t sweep = {.collect = collect,
                     .usage = &self->usage,
                     .unused_ms = collect->begun_ms - find_unused_ms (self),
                     .frees = collect->tight || self->args->checkpoints};
    collect->incomplete |= self->args->checkpoints && !collect->tight && self->deliver.read_ns &&
                           context_now (ctx) - self->deliver.read_ns < MS_TO_NS (READING_MS);
    if (collect->tight && self->room.refused_ms > sweep.unused_ms)
        sweep.unused_ms = self->room.refused_ms;
    collect->incomplete |= !majority_is_connected (&self->voters);
    merge_chunks (collect);
    self->usage.stored.count = 0;
    size_t deleted = chunk_store_sweep (self->store, stays, &sweep);
    memcpy (self->room.used, sweep.used, sizeof (sweep.used));
    if (deleted)
        log_info (context_log (ctx),
                  self->args->checkpoints ? "deleted checkpoints that no job needs any more"
                  : collect->tight        ? "deleted files of ended jobs and uploads to make room"
                  : is_purging (collect)  ? "deleted files of purged jobs"
                                          : "deleted files that no job has used lately",
                  LOG_UINT ("chunks", deleted));
}

/*  ---- the comparison ------------------------------------------------------------------------ */

static void end_gather (collect_t *self)
{
    if (self->gather)
        gather_free (self->gather);
    free (self->gather);
    free (self->missing);
    self->gather = NULL;
    self->missing = NULL;
}

static void clear (collect_t *self)
{
    end_gather (self);
    array_free (&self->bundles);
    arena_reset (&self->parts);
    array_free (&self->keep);
    self->sorted = self->next = 0;
    self->running = self->tight = self->incomplete = self->purge_pinned = false;
}

static void finish (chunks_t *self, context_t *ctx)
{
    collect_t *collect = &self->collect;
    sweep_store (self, ctx);
    bool tight = collect->tight, retry = collect->incomplete || collect->again;
    const bool pinned = collect->purge_pinned && !collect->incomplete;
    if (is_purging (collect) && !collect->purge_pinned && !collect->incomplete) {
        collect->purge_done = collect->purge_seen;
        collect->purged_ns = context_now (ctx);
    }
    if (!pinned)
        usage_reply (self, ctx);
    clear (collect);
    int64_t period_ms = self->args->checkpoints ? CHECKPOINTS_PERIOD_MS : PERIOD_MS;
    period_ms = find_unused_ms (self) < period_ms ? find_unused_ms (self) : period_ms;
    collect_soon (self, ctx, pinned ? PINNED_MS : retry ? RETRY_MS : period_ms);
    collect->again = false;
    if (!tight)
        return;
    self->room.made_ns = context_now (ctx);
    copy_resume (self, ctx);
}

static int compare_name (const void *name, const void *bundle)
{
    return record_key_compare (name, &((const claimed_bundle_t *)bundle)->name);
}

/*  Returns the strongest claim on a bundle. */
static const claimed_bundle_t *find_bundle (const collect_t *self, size_t count,
                                            const record_key_t *name)
{
    const claimed_bundle_t *found =
        count ? bsearch (name, self->bundles.items, count, sizeof (*found), compare_name) : NULL;
    while (found && found > self->bundles.items && record_key_equal (&found[-1].name, name))
        found--;
    return found;
}

/*  The pin of a purged bundle is usually that of the purged job itself. But a new job may have the
    same files, so the pin stays until the ledger would list that job. */
static void drop_purged_pins (collect_t *self, context_t *ctx)
{
    for (size_t i = self->pins.count; i-- > 0;) {
        const pin_t *pin = &self->pins.items[i];
        const claimed_bundle_t *bundle = find_bundle (self, self->bundles.count, &pin->name);
        if (!bundle || !is_purged (&bundle->claim))
            continue;
        if (context_now (ctx) - pin->checked_ns < MS_TO_NS (COMMIT_MS))
            self->purge_pinned = true;
        else
            array_remove (&self->pins, i);
    }
}

/*  Adds the pinned bundles to those of the ledger, which are merged. A checkpoint is replaced if the
    ledger does not list it, but one that was checked well after it. If the ledger lists it, only
    the parts count that are listed. */
static void add_pins (chunks_t *self, const context_t *ctx)
{
    collect_t *collect = &self->collect;
    size_t listed = collect->bundles.count;
    int64_t replaced_ms = 0;
    for (size_t i = collect->pins.count; i-- > 0;) {
        const pin_t *pin = &collect->pins.items[i];
        const claimed_bundle_t *known = find_bundle (collect, listed, &pin->name);
        if (self->args->checkpoints && !replaced_ms && known)
            replaced_ms = NS_TO_MS (pin->checked_ns) - COMMIT_MS;
        bool replaced = (replaced_ms && NS_TO_MS (pin->checked_ns) <= replaced_ms) ||
                        (self->args->checkpoints && is_older (pin, ctx, known ? COMMIT_MS : PIN_MS));
        add_bundle (collect, &pin->name,
                    (need_t){replaced ? USE_OTHER : USE_JOBS, pin->checked_ms,
                             known ? known->claim.job : 0});
    }
}

static uint64_t read_last_purge (const chunks_t *self)
{
    tables_txn_t *txn = tables_begin (self->args->tables, false, NULL);
    const uint64_t index = txn ? ledger_number (txn, LEDGER_LAST_PURGE) : self->collect.purge_seen;
    tables_abort (&txn);
    return index;
}

bool collect_awaits_purge (const chunks_t *self)
{
    return read_last_purge (self) != self->collect.purge_done;
}

static void begin (chunks_t *self, context_t *ctx)
{
    collect_t *collect = &self->collect;
    ledger_key_t after = {.size = 0};
    nexus_error_t error;
    int64_t count = PAGE;
    collect->running = true;
    collect->begun_ms = chunk_store_now_ms ();
    collect->purge_seen = read_last_purge (self);
    self->usage.covered = self->usage.waiting.count;
    while (count == PAGE)
        count = add_page (self, &after, &error);
    if (count < 0)
        log_warning (context_log (ctx), "the files of jobs can't be compared with the ledger",
                     LOG_TEXT ("why", error.text));
    collect->incomplete |= count < 0;
    expire_pins (self, ctx);
    merge_bundles (collect);
    drop_purged_pins (collect, ctx);
    /*  Any other comparison keeps all files that were checked lately. */
    if (collect->tight || self->args->checkpoints || is_purging (collect)) {
        add_pins (self, ctx);
        merge_bundles (collect);
    }
}

/*  Keeps the chunks that a list names. Returns whether it has begun to fetch those that are missing.
    Files of jobs that have ended are only fetched while there is plenty of room. */
static bool take_list (chunks_t *self, const need_t *claim)
{
    collect_t *collect = &self->collect;
    size_t count;
    uint64_t room = claim->use == USE_OTHER ? 4 * collect->gather->bytes : 0;
    collect->missing = gather_list_chunks (collect->gather, &count);
    count = claim_chunks (collect, collect->missing, count, claim);
    if (collect->tight || collect->gather->local || room_find (self) <= room)
        return false;
    gather_free (collect->gather);
    gather_init_chunks (collect->gather, collect->missing, count);
    return true;
}

/*  Continues with the present bundle. Takes the next one in another turn, so that requests don't
    wait for the whole comparison. */
static void go_on (chunks_t *self, context_t *ctx)
{
    collect_t *collect = &self->collect;
    const need_t *claim = &collect->bundles.items[collect->next - 1].claim;
    const nexus_error_t *error = &collect->gather->error;
    if (collect->missing && !room_find (self))
        room_explain (self, &collect->gather->error);
    int rc = gather_continue (collect->gather, &self->fetcher, ctx);
    if (!rc && !collect->missing && take_list (self, claim))
        rc = gather_continue (collect->gather, &self->fetcher, ctx);
    if (rc == 1)
        return;
    if (rc && claim->use != USE_OTHER && !claim->may_be_gone) {
        log_warning (context_log (ctx), "files of a job are missing on this master",
                     LOG_TEXT ("why", error->text));
        bool passing = error->code != NEXUS_NOT_FOUND && error->code != NEXUS_INVALID;
        collect->incomplete |= passing && !collect->missing;
        collect->again |= passing;
    }
    end_gather (collect);
    collect->timer = context_after (ctx, 0, TIMER_COLLECT);
}

void collect_timer (chunks_t *self, context_t *ctx)
{
    collect_t *collect = &self->collect;
    collect->timer = 0;
    if (!collect->running)
        begin (self, ctx);
    if (collect->next == collect->bundles.count) {
        finish (self, ctx);
        return;
    }
    const claimed_bundle_t *bundle = &collect->bundles.items[collect->next++];
    collect->gather = memory_new (sizeof (gather_t));
    gather_init (collect->gather, &bundle->name);
    collect->gather->part = bundle->part;
    collect->gather->local =
        is_purged (&bundle->claim) ||
        ((collect->tight || self->args->checkpoints) && bundle->claim.use == USE_OTHER);
    go_on (self, ctx);
}

void collect_poll (chunks_t *self, context_t *ctx)
{
    const collect_t *collect = &self->collect;
    if (!collect->running && !collect->tight &&
        (self->usage.waiting.count > self->usage.covered ||
         (majority_is_connected (&self->voters) && read_last_purge (self) != collect->purge_seen)))
        collect_soon (self, ctx, 1); /* a chunk that was used in this millisecond would stay */
}

void collect_make_room (chunks_t *self, context_t *ctx)
{
    collect_t *collect = &self->collect;
    if (collect->tight)
        return;
    collect->again |= collect->running;
    clear (collect);
    collect_soon (self, ctx, 1); /* a chunk that was used in this millisecond would stay */
    collect->tight = true;
}

void collect_take_end (chunks_t *self, context_t *ctx, const fetched_t *end)
{
    if (!self->collect.gather)
        return;
    gather_take_end (self->collect.gather, end);
    go_on (self, ctx);
}

void collect_stop (chunks_t *self)
{
    clear (&self->collect);
    array_free (&self->collect.pins);
}
