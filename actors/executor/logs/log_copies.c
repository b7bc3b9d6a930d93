/*  log_copies - copies the output of ranks from their worker to all masters */
#include "actors/executor/logs/log_copies.h"

#include "actors/protocol/tables/ledger.h"
#include "storage/disk_room.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum {
    MESSAGE_BYTES = 128 << 10,
    PIECE_BYTES = 64 << 10,
    TIMES_MAX = 256,
    MESSAGE_BYTES_MIN = 8 << 10,
    ANSWER_MS = 30000,
    ALONE_MS = 60000,
    FOLLOW_MS = 5000,     /* for a user to ask again */
    PATIENCE_MS = 600000, /* for the masters to take more of an ended run */
    SEGMENTS = 4,         /* of a copy on a master */
    BUDGET_PER_MS = 256,  /* bytes that a master accepts from a worker */
    BUDGET_MAX = 4 << 20
};

/*  ---- on a worker ------------------------------------------------------------------------- */

static copied_run_t *find_run (const log_sender_t *self, const job_log_run_t *run)
{
    for (size_t i = self->runs.count; i-- > 0;) {
        copied_run_t *copied = self->runs.items[i];
        if (copied->run.rank == run->rank && copied->run.attempt == run->attempt &&
            !strcmp (copied->job, run->job))
            return copied;
    }
    return NULL;
}

static void add_run (log_sender_t *self, const job_log_run_t *run)
{
    copied_run_t *copied = memory_new (sizeof (*copied));
    snprintf (copied->job, sizeof (copied->job), "%s", run->job);
    copied->run = (job_log_run_t){copied->job, run->rank, run->attempt};
    for (size_t m = 0; m < self->masters.count; m++)
        (void)array_add (&self->masters.items[m].runs);
    *array_add (&self->runs) = copied;
}

static void remove_run (log_sender_t *self, size_t i)
{
    free (self->runs.items[i]);
    array_remove (&self->runs, i);
    for (size_t m = 0; m < self->masters.count; m++) {
        array_remove (&self->masters.items[m].runs, i);
        self->masters.items[m].request = 0; /* its runs have other places now */
    }
}

static void recover_run (void *self, const job_log_run_t *run)
{
    add_run (self, run);
}

void log_sender_recover (log_sender_t *self, context_t *ctx)
{
    job_log_list_unsent (self->dir, recover_run, self);
    for (size_t i = 0; i < self->runs.count; i++)
        self->runs.items[i]->ended_ns = context_now (ctx);
}

/*  After a crash the masters order an attempt again if it was still in its set-up. */
void log_sender_begin (log_sender_t *self, const job_log_run_t *run)
{
    const copied_run_t *known = find_run (self, run);
    for (size_t i = self->runs.count; known && i-- > 0;)
        if (self->runs.items[i] == known) {
            remove_run (self, i);
            break;
        }
    add_run (self, run);
    job_log_set_unsent (self->dir, run, self->config->copy_bytes);
}

void log_sender_end (log_sender_t *self, context_t *ctx, const job_log_run_t *run)
{
    copied_run_t *copied = find_run (self, run);
    if (copied)
        copied->ended_ns = context_now (ctx);
}

bool log_sender_follow (log_sender_t *self, context_t *ctx, const log_follow_t *follow)
{
    int64_t until_ns = context_now (ctx) + MS_TO_NS (follow->wait_ms + FOLLOW_MS);
    bool all = true;
    for (size_t i = 0; i < follow->runs.count; i++) {
        const log_position_t *position = &follow->runs.items[i];
        copied_run_t *copied =
            find_run (self, &(job_log_run_t){follow->job_id, position->rank, position->attempt});
        job_log_position_t got;
        nexus_error_t error;
        uint8_t byte;
        if (copied && copied->followed_ns < until_ns)
            copied->followed_ns = until_ns;
        all = all && copied &&
              (!position->offset || self->read (self->context, &copied->run, position->offset,
                                                &byte, 1, &got, &error) >= 0);
    }
    return all;
}

bool log_sender_is_followed (const log_sender_t *self, const context_t *ctx)
{
    for (size_t i = 0; i < self->runs.count; i++)
        if (context_now (ctx) < self->runs.items[i]->followed_ns)
            return true;
    return false;
}

/*  Half a second's worth: files and the answers to other readers need the link, too. */
size_t log_sender_fit (const log_sender_t *self, size_t bytes)
{
    size_t max = self->rate / 2 > MESSAGE_BYTES_MIN ? self->rate / 2 : MESSAGE_BYTES_MIN;
    return self->rate && max < bytes ? max : bytes;
}

void log_sender_take_peer (log_sender_t *self, const peer_event_t *event)
{
    size_t m = 0;
    while (m < self->masters.count && !record_key_equal (&self->masters.items[m].key, &event->node))
        m++;
    if (m == self->masters.count) {
        copy_master_t *master = array_add (&self->masters);
        master->key = event->node;
        array_extend (&master->runs, self->runs.count);
    }
    self->masters.items[m].up = event->up;
    self->masters.items[m].request = 0; /* it may be lost with the connection */
}

bool log_sender_is_connected (const log_sender_t *self)
{
    for (size_t m = 0; m < self->masters.count; m++)
        if (self->masters.items[m].up)
            return true;
    return false;
}

static bool is_sent (const log_sender_t *self, size_t run)
{
    bool any = !self->config->copy_bytes;
    for (size_t m = 0; self->config->copy_bytes && m < self->masters.count; m++) {
        const copy_master_t *master = &self->masters.items[m];
        if (master->up && !master->refuses && !master->runs.items[run].end)
            return false;
        any |= master->runs.items[run].end;
    }
    return any;
}

size_t log_sender_count_unsent (const log_sender_t *self)
{
    size_t count = 0;
    for (size_t i = 0; i < self->runs.count; i++)
        count += !is_sent (self, i);
    return count;
}

/*  Forgets a run when all connected masters have its whole output, or have taken nothing of it for
    some minutes after its end. */
static void forget_runs (log_sender_t *self, context_t *ctx)
{
    const bool is_connected = log_sender_is_connected (self);
    for (size_t i = self->runs.count; i-- > 0;) {
        copied_run_t *run = self->runs.items[i];
        if (run->ended_ns && !is_connected)
            run->ended_ns = context_now (ctx);
        size_t complete = 0, open = 0;
        for (size_t m = 0; m < self->masters.count; m++) {
            const copy_master_t *master = &self->masters.items[m];
            complete += master->runs.items[i].end;
            open += master->request || (master->up && !master->runs.items[i].end);
        }
        bool expired = run->ended_ns && context_now (ctx) - run->ended_ns > MS_TO_NS (PATIENCE_MS);
        if (!expired && (open || !complete))
            continue;
        if (expired && !is_sent (self, i))
            log_warning (context_log (ctx),
                         "cannot copy the end of a log to the masters, so only this worker has it. "
                         "Check their disks",
                         LOG_TEXT ("job", run->job), LOG_UINT ("rank", run->run.rank));
        job_log_set_unsent (self->dir, &run->run, false);
        remove_run (self, i);
    }
}

bool log_sender_take_reply (log_sender_t *self, context_t *ctx, const message_t *reply)
{
    const done_t *done = message_body (reply, done);
    const failure_t *failure = message_body (reply, failure);
    bool found = false;
    for (size_t m = 0; m < self->masters.count; m++) {
        copy_master_t *master = &self->masters.items[m];
        if (!master->request || master->request != reply->correlation)
            continue;
        bool stored = done && (!master->bit || done->value >> master->bit & 1);
        found = true;
        master->request = 0;
        master->refuses = failure && !master->bit && failure->code != NEXUS_UNAVAILABLE &&
                          failure->code != NEXUS_DEADLINE;
        /*  If the first master fails, the others are not to blame. */
        if (!stored && (done || !master->bit))
            master->alone_ns = context_now (ctx) + MS_TO_NS (ALONE_MS);
        for (size_t i = 0; stored && i < master->runs.count; i++) {
            copied_t *copied = &master->runs.items[i];
            if (copied->next > copied->offset && self->runs.items[i]->ended_ns)
                self->runs.items[i]->ended_ns = context_now (ctx);
            copied->offset = copied->next > copied->offset ? copied->next : copied->offset;
            copied->end |= copied->next_end;
        }
    }
    return found;
}

/*  Masters that get the same message: the first one from the worker, the others from it. */
typedef struct {
    copy_master_t *items[LOG_COPIES_MASTERS + 1];
    size_t count;
} group_t;

/*  Returns what all masters of the group have of a run. Output that they would not keep is left out,
    unless it is new to users who follow the run. */
static copied_t find_start (const log_sender_t *self, const group_t *group, size_t run,
                            bool followed)
{
    copied_t start = {.offset = UINT64_MAX, .end = true};
    uint64_t end = 0, furthest = 0, kept = self->config->copy_bytes;
    for (size_t m = 0; m < group->count; m++) {
        const copied_t *copied = &group->items[m]->runs.items[run];
        start.offset = copied->offset < start.offset ? copied->offset : start.offset;
        start.end &= copied->end;
    }
    for (size_t m = 0; m < self->masters.count; m++) {
        uint64_t offset = self->masters.items[m].runs.items[run].offset;
        furthest = offset > furthest ? offset : furthest;
    }
    if (followed)
        end = furthest;
    else if (!start.end)
        (void)job_log_find (self->dir, &self->runs.items[run]->run, 0, 0, &end, NULL);
    if (end > start.offset + kept)
        start.offset = end - kept;
    return start;
}

/*  Reads new output of a run. Returns false if there is nothing to send. */
static bool read_output (const log_sender_t *self, const copied_run_t *source, copied_t *copied,
                         size_t max, arena_t *arena, log_copy_t *ret_copy)
{
    const job_log_run_t *run = &source->run;
    uint64_t offset = copied->offset;
    job_log_position_t position;
    nexus_error_t error;
    uint8_t *data = arena_alloc (arena, max);
    job_log_time_t *times = arena_alloc (arena, TIMES_MAX * sizeof (*times));
    int64_t size =
        data && times ? self->read (self->context, run, offset, data, max, &position, &error) : -1;
    if (size < 0 && data && times &&
        position.first > offset) /* rotation was faster than the link */
        size = self->read (self->context, run, position.first, data, max, &position, &error);
    /*  A crash leaves a log without its end. The copy gets none either, so readers are warned. */
    const bool is_exhausted = size == 0 && source->ended_ns;
    if (size < 0 || (size == 0 && !position.end && !is_exhausted))
        return false;
    size_t count = job_log_times (self->dir, run, position.offset, times, TIMES_MAX);
    while (count && times[count - 1].offset >= position.next)
        count--;
    /*  The rest gets its times with the next message. */
    if (count == TIMES_MAX && times[count - 1].offset > position.offset) {
        size = (int64_t)(times[count - 1].offset - position.offset);
        position.end = false;
    }
    copied->next = position.offset + (uint64_t)size;
    copied->next_end = position.end || is_exhausted;
    *ret_copy = (log_copy_t){.job_id = run->job,
                             .rank = run->rank,
                             .attempt = run->attempt,
                             .offset = position.offset,
                             .data = {data, (size_t)size},
                             .times = {arena_alloc (arena, (count + 1) * sizeof (log_time_t)), 0},
                             .end = position.end};
    for (size_t i = 0; ret_copy->times.items && i < count; i++)
        ret_copy->times.items[ret_copy->times.count++] =
            (log_time_t){times[i].offset, times[i].time_ms};
    return true;
}

static void request (context_t *ctx, const group_t *group, log_copies_t *copies)
{
    record_key_t others[LOG_COPIES_MASTERS];
    address_t to = address_remote (&group->items[0]->key, "logs", 0);
    for (size_t m = 1; m < group->count; m++)
        others[m - 1] = group->items[m]->key;
    copies->masters =
        (record_bytes_t){(const uint8_t *)others, (group->count - 1) * sizeof *others};
    uint64_t correlation = context_request (ctx, &to, &log_copies_record, copies, ANSWER_MS);
    copies->masters = (record_bytes_t){0};
    for (size_t m = 0; m < group->count; m++) {
        group->items[m]->request = correlation;
        group->items[m]->bit = (unsigned)m;
    }
}

/*  Sends nothing while a master of the group has not answered. */
static void send_to (log_sender_t *self, context_t *ctx, const group_t *group)
{
    log_copies_t copies = {.copies = {NULL, 0}};
    size_t left = log_sender_fit (self, MESSAGE_BYTES), count = self->runs.count;
    bool due = false, refuses = false;
    for (size_t m = 0; m < group->count; m++) {
        if (group->items[m]->request)
            return;
        due |= group->items[m]->due;
        refuses |= group->items[m]->refuses;
    }
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    copies.copies.items = arena_alloc (&arena, (count + 1) * sizeof (log_copy_t));
    for (size_t n = 0; n < count; n++) {
        size_t i = (self->first + n) % count, max = left < PIECE_BYTES ? left : PIECE_BYTES;
        log_copy_t *copy = &copies.copies.items[copies.copies.count];
        bool followed = context_now (ctx) < self->runs.items[i]->followed_ns;
        bool urgent = followed || (self->runs.items[i]->ended_ns && !refuses);
        copied_t copied = left && (due || urgent) ? find_start (self, group, i, followed)
                                                  : (copied_t){.end = true};
        if (!copied.end && read_output (self, self->runs.items[i], &copied, max, &arena, copy)) {
            copies.copies.count++;
            left -= copy->data.size;
        }
        for (size_t m = 0; m < group->count; m++) {
            group->items[m]->runs.items[i].next = copied.next;
            group->items[m]->runs.items[i].next_end = copied.next_end;
        }
    }
    for (size_t m = 0; m < group->count; m++)
        group->items[m]->due = false;
    if (copies.copies.count) {
        request (ctx, group, &copies);
        self->first++;
    }
    arena_reset (&arena);
}

void log_sender_hurry (log_sender_t *self, context_t *ctx)
{
    group_t together = {0};
    for (size_t m = 0; self->config->copy_bytes && m < self->masters.count; m++) {
        copy_master_t *master = &self->masters.items[m];
        if (!master->up)
            continue;
        if (context_now (ctx) >= master->alone_ns && together.count <= LOG_COPIES_MASTERS)
            together.items[together.count++] = master;
        else
            send_to (self, ctx, &(group_t){{master}, 1});
    }
    if (together.count)
        send_to (self, ctx, &together);
}

void log_sender_send (log_sender_t *self, context_t *ctx)
{
    forget_runs (self, ctx);
    for (size_t m = 0; m < self->masters.count; m++)
        self->masters.items[m].due = true;
    log_sender_hurry (self, ctx);
}

void log_sender_free (log_sender_t *self)
{
    for (size_t i = 0; i < self->runs.count; i++) {
        if (is_sent (self, i))
            job_log_set_unsent (self->dir, &self->runs.items[i]->run, false);
        free (self->runs.items[i]);
    }
    for (size_t m = 0; m < self->masters.count; m++)
        array_free (&self->masters.items[m].runs);
    array_free (&self->runs);
    array_free (&self->masters);
}

/*  ---- on a master ---------------------------------------------------------------------------- */

const record_key_t *log_copies_worker (const message_t *message)
{
    const log_copies_t *copies = message->body;
    return message->role == ROLE_MASTER ? &copies->worker : &message->from.node;
}

bool log_copies_admit (key_table_t *budgets, const message_t *message, int64_t now_ns)
{
    const log_copies_t *copies = message->body;
    const record_key_t *worker = log_copies_worker (message);
    log_budget_t *budget = key_table_find (budgets, worker);
    if (!budget) {
        key_table_add (budgets, worker, budget = memory_new (sizeof (*budget)));
        *budget = (log_budget_t){BUDGET_MAX, now_ns};
    }
    int64_t passed_ms = (now_ns - budget->since_ns) / 1000000;
    budget->since_ns += passed_ms * 1000000;
    budget->bytes = passed_ms < BUDGET_MAX / BUDGET_PER_MS
                        ? budget->bytes + passed_ms * BUDGET_PER_MS
                        : BUDGET_MAX;
    if (budget->bytes > BUDGET_MAX)
        budget->bytes = BUDGET_MAX;
    if (budget->bytes <= 0)
        return false;
    for (size_t i = 0; i < copies->copies.count; i++)
        budget->bytes -= (int64_t)copies->copies.items[i].data.size;
    return true;
}

/*  Returns whether the ledger lists this run for this worker. */
static bool is_run_of (tables_t *tables, const record_key_t *worker, const log_copy_t *copy)
{
    arena_t arena;
    task_t task;
    bool found = false;
    arena_init (&arena, 0, NULL, 0);
    tables_txn_t *txn = tables_begin (tables, false, NULL);
    if (txn && ledger_get (txn, LEDGER_TASKS, ledger_key_number (copy->job_id, copy->rank), &arena,
                           &task, NULL) > 0)
        for (size_t i = 0; i < task.runs.count; i++)
            found |= task.runs.items[i].attempt == copy->attempt &&
                     record_key_equal (&task.runs.items[i].worker, worker);
    tables_abort (&txn);
    arena_reset (&arena);
    return found;
}

/*  Appends the data, each part with its time. */
static int append (job_log_t *log, const log_copy_t *copy, nexus_error_t *error)
{
    uint64_t at = job_log_end_offset (log), end = copy->offset + copy->data.size;
    for (size_t i = 0; at < end; i++) {
        uint64_t next = i + 1 < copy->times.count ? copy->times.items[i + 1].offset : end;
        next = next < end ? next : end;
        if (i < copy->times.count)
            job_log_set_time (log, copy->times.items[i].time_ms);
        if (next <= at)
            continue;
        if (job_log_append (log, copy->data.data + (at - copy->offset), (size_t)(next - at), error))
            return -1;
        at = next;
    }
    return 0;
}

static int store (const char *dir, const output_config_t *config, const log_copy_t *copy,
                  nexus_error_t *error)
{
    job_log_run_t run = {copy->job_id, copy->rank, copy->attempt};
    job_log_config_t log_config = {
        .dir = dir, .segment = config->copy_bytes / SEGMENTS, .keep = SEGMENTS + 1};
    job_log_t *log = job_log_open (&log_config, &run, error);
    if (!log)
        return -1;
    int rc = 0;
    if (copy->offset > job_log_end_offset (log))
        rc = job_log_skip (log, copy->offset, error);
    if (rc == 0)
        rc = append (log, copy, error);
    if (rc == 0) /* so no gap stays before a part that fills the copy */
        job_log_trim (log, config->copy_bytes);
    if (rc == 0 && copy->end)
        rc = job_log_finish (log, error);
    job_log_close (&log);
    return rc;
}

int log_copies_store (const char *dir, const output_config_t *config, tables_t *tables,
                      const message_t *message, nexus_error_t *error)
{
    const log_copies_t *copies = message->body;
    (void)mkdir (dir, 0700); /* the first copy */
    if (disk_room_check (dir, 0, DISK_ROOM_MASTER, error))
        return -1;
    for (size_t i = 0; config->copy_bytes && i < copies->copies.count; i++)
        if (is_run_of (tables, log_copies_worker (message), &copies->copies.items[i]) &&
            store (dir, config, &copies->copies.items[i], error))
            return -1;
    return 0;
}
