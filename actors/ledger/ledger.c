/*  ledger - the actor that owns the cluster's state on a master */
#include "actors/ledger/ledger.h"
#include "actors/protocol/tables/audit_tree.h"
#include "runtime/memory.h"

#include "actors/ledger/apply.h"
#include "actors/ledger/reads.h"
#include "actors/protocol/messages/snapshot.h"
#include "runtime/array.h"

#include <stdlib.h>
#include <string.h>

enum { SUBSCRIBERS_MAX = 16 };

/*  The maximum number of entries that are applied in one turn, and in one transaction. */
enum { TURN_ENTRIES = 256, TRANSACTION_ENTRIES = 1024 };
/*  The same limits in bytes of commands: a transaction keeps its changes in memory. */
enum { TURN_BYTES = 1 << 20, TRANSACTION_BYTES = 8 << 20 };

/*  The results of a turn are final. The clients do not have to wait for the other entries, or for
    the commit, which only local readers need. So the ledger pauses for two turns: first the
    election answers the clients, then the link, which shares this thread, sends the answers. */
enum { TURNS_BETWEEN = 2 };

typedef struct {
    const ledger_args_t *args;
    tables_t *tables;
    requests_t *requests;
    uint64_t applied; /* readers see it after the commit */
    uint64_t visible;
    uint64_t changed;      /* tables written since the last ledger_changed */
    tables_txn_t *txn;     /* contains what is applied but not visible yet, or NULL */
    uint64_t term;         /* of the last entry in txn */
    size_t bytes;          /* of the commands in txn */
    kv_sizes_t kv_sizes;   /* after the last command in txn */
    audit_tree_t audit;    /* the same */
    ledger_backlog_t backlog; /* of the last command in txn */
    unsigned turns_before; /* turns of other actors before our work continues */
    bool turn_came;        /* one of them is over: our message to ourselves arrived */
    bool failed;
    ledger_reads_t reads;
    struct {
        address_t address;
        uint64_t tables; /* changes that it subscribed to */
    } subscribers[SUBSCRIBERS_MAX];
    size_t subscriber_count;
    ARRAY (message_t *) waits;     /* ledger_wait requests */
    ARRAY (message_t *) job_waits; /* job_wait requests */
    const message_t **waiting;     /* apply messages */
    size_t waiting_count, waiting_room;
    size_t entries_done;  /* of the first apply message */
    address_t requester;  /* sender of the last apply message */
    bool asked;           /* it waits for an applied when all is done, */
    bool asked_for_state; /* with the configuration: an apply had no entries */
    metric_t *applied_metric, *refused_metric, *repeated_metric;
} ledger_t;

/*  Reads the applied index and the results of requests from the tables. */
static int load (ledger_t *self, context_t *ctx, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    self->applied = self->visible = ledger_number (txn, LEDGER_APPLIED);
    requests_destroy (&self->requests);
    self->requests = requests_new (context_random (ctx));
    int rc = requests_load (self->requests, txn, error);
    tables_abort (&txn);
    return rc;
}

static int ledger_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    ledger_t *self = state;
    self->args = args;
    self->tables = self->args->tables;
    if (load (self, ctx, error)) {
        requests_destroy (&self->requests);
        return -1;
    }
    self->applied_metric = metrics_gauge (context_metrics (ctx), "nexus_ledger_applied_index",
                                          "Log index up to which commands are applied.", NULL);
    self->refused_metric = metrics_counter (context_metrics (ctx), "nexus_ledger_refused_total",
                                            "Commands that were applied and refused.", NULL);
    self->repeated_metric = metrics_counter (
        context_metrics (ctx), "nexus_ledger_repeated_total",
        "Commands that came again and were answered with their first result.", NULL);
    metric_set (self->applied_metric, (double)self->applied);
    return 0;
}

static void subscribe (ledger_t *self, context_t *ctx, const message_t *message)
{
    size_t i = 0;
    while (i < self->subscriber_count &&
           !address_equal (&self->subscribers[i].address, &message->from))
        i++;
    const ledger_subscribe_t *wanted = message->body;
    if (!wanted->on) {
        if (i < self->subscriber_count)
            self->subscribers[i] = self->subscribers[--self->subscriber_count];
        return;
    }
    if (i == SUBSCRIBERS_MAX) {
        log_error (context_log (ctx), "too many subscribers to the ledger",
                   LOG_TEXT ("actor", message->from.actor));
        return;
    }
    self->subscribers[i].address = message->from;
    self->subscribers[i].tables = wanted->tables ? wanted->tables : UINT64_MAX;
    if (i == self->subscriber_count)
        self->subscriber_count++;
    ledger_changed_t changed = {.index = self->visible, .tables = ~UINT64_C (0) >> 1};
    context_send (ctx, &message->from, &ledger_changed_record, &changed);
}

/*  ---- requests that wait for an index ------------------------------------------ */

static void wait_for_index (ledger_t *self, context_t *ctx, const message_t *message)
{
    const ledger_wait_t *wanted = message->body;
    if (wanted->index <= self->visible)
        context_reply (ctx, message, &done_record, &(done_t){self->visible});
    else
        *array_add (&self->waits) = message_retain ((message_t *)message);
}

/*  The tables that these requests are about. */
enum { JOB_TABLES = 1 << LEDGER_ACTIVE | 1 << LEDGER_EVENTS, AUDIT_TABLES = 1 << LEDGER_AUDIT };

/*  Returns whether the job has changed after the index, has ended, or does not exist; without a
    job, whether there is a newer event, or a newer entry of the audit. */
static bool has_changed (tables_txn_t *txn, uint64_t last_event, const job_wait_t *wanted)
{
    if (wanted->audit)
        return audit_newest (txn) > wanted->index;
    if (!*wanted->job_id)
        return last_event > wanted->index;
    ledger_key_t key = ledger_key_text (wanted->job_id);
    slice_t changed;
    return !tables_get (txn, LEDGER_ACTIVE, ledger_slice (&key), &changed) ||
           ledger_read_number (changed) > wanted->index;
}

/*  Answers the requests whose job has changed, from the first one on, and forgets those whose
    deadline has passed. changed: the tables that were written. */
static void answer_job_waits (ledger_t *self, context_t *ctx, size_t first, uint64_t changed)
{
    size_t count = self->job_waits.count;
    tables_txn_t *txn = count > first ? tables_begin (self->tables, false, NULL) : NULL;
    uint64_t last_event = txn ? ledger_number (txn, LEDGER_LAST_EVENT) : 0;
    for (size_t i = count; txn && i-- > first;) {
        message_t *message = self->job_waits.items[i];
        const job_wait_t *wanted = message->body;
        if (changed & (wanted->audit ? AUDIT_TABLES : JOB_TABLES) &&
            has_changed (txn, last_event, wanted))
            context_reply (ctx, message, &done_record, &(done_t){self->visible});
        else if (context_now (ctx) <= message->deadline_ns)
            continue;
        array_remove_unordered (&self->job_waits, i);
        message_release (&message);
    }
    tables_abort (&txn);
}

static void wait_for_job (ledger_t *self, context_t *ctx, const message_t *message)
{
    *array_add (&self->job_waits) = message_retain ((message_t *)message);
    answer_job_waits (self, ctx, self->job_waits.count - 1, UINT64_MAX);
}

/*  Answers the requests whose index is visible, and forgets those whose deadline has passed. */
static void answer_waits (ledger_t *self, context_t *ctx)
{
    for (size_t i = self->waits.count; i-- > 0;) {
        message_t *message = self->waits.items[i];
        bool visible = ((const ledger_wait_t *)message->body)->index <= self->visible;
        if (visible)
            context_reply (ctx, message, &done_record, &(done_t){self->visible});
        else if (context_now (ctx) <= message->deadline_ns)
            continue;
        array_remove_unordered (&self->waits, i);
        message_release (&message);
    }
}

/*  Queues an apply message and takes over its reference. */
static void take (ledger_t *self, const message_t *message)
{
    if (self->waiting_count == self->waiting_room) {
        self->waiting_room = self->waiting_room ? self->waiting_room * 2 : 16;
        self->waiting = memory_grow (self->waiting, self->waiting_room * sizeof (*self->waiting));
    }
    self->waiting[self->waiting_count++] = message;
    self->requester = message->from;
    self->asked = true;
    self->asked_for_state |= ((const apply_t *)message->body)->entries.count == 0;
}

static void fail (ledger_t *self, context_t *ctx, const nexus_error_t *error)
{
    self->failed = true;
    if (self->txn)
        tables_abort (&self->txn);
    context_fail (ctx, error); /* without a writable ledger the node must end */
}

/*  ---- applying --------------------------------------------------------------- */

/*  Returns the next entry to apply, or NULL. Skips entries that were applied: the election may send
    them again. */
static const apply_entry_t *first_entry (ledger_t *self)
{
    while (self->waiting_count) {
        const apply_t *batch = self->waiting[0]->body;
        for (; self->entries_done < batch->entries.count; self->entries_done++)
            if (batch->entries.items[self->entries_done].index > self->applied)
                return &batch->entries.items[self->entries_done];
        message_release ((message_t **)&self->waiting[0]);
        self->waiting_count--;
        memmove (self->waiting, self->waiting + 1, self->waiting_count * sizeof (*self->waiting));
        self->entries_done = 0;
    }
    return NULL;
}

static int apply_entry (ledger_t *self, const apply_entry_t *entry, apply_result_t *result,
                        arena_t *arena, nexus_error_t *error)
{
    char value[LEDGER_VALUE_MAX];
    ledger_writer_t writer = {.txn = self->txn,
                              .requests = self->requests,
                              .kv_sizes = &self->kv_sizes,
                              .audit = &self->audit,
                              .backlog = &self->backlog};
    nexus_error_t refusal = {NEXUS_OK, ""};
    if (entry->index != self->applied + 1)
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "ledger: received log entry %llu, but the last one was %llu: "
                                "entries are missing or repeated",
                                (unsigned long long)entry->index,
                                (unsigned long long)self->applied);
    *result = (apply_result_t){.index = entry->index, .text = ""};
    if (entry->command.size &&
        ledger_apply (&writer, entry->index, (slice_t){entry->command.data, entry->command.size},
                      value, &refusal)) {
        metric_add (self->refused_metric, 1);
        result->code = (uint64_t)refusal.code;
        result->text = arena_strdup (arena, refusal.text);
        if (writer.fatal) {
            *error = refusal;
            return -1;
        }
    } else if (entry->command.size)
        result->text = arena_strdup (arena, value);
    self->applied = entry->index;
    self->term = entry->term;
    self->bytes += entry->command.size;
    self->changed |= writer.changed;
    metric_add (self->repeated_metric, (double)writer.repeated);
    return 0;
}

/*  Applies some of the waiting entries, and sends the results to the election. */
static int apply_some (ledger_t *self, context_t *ctx, nexus_error_t *error)
{
    const apply_entry_t *entry;
    apply_result_t results[TURN_ENTRIES];
    applied_t done = {.index = self->visible, .results.items = results};
    char memory[4096];
    arena_t arena;
    int rc = 0;
    if (!self->txn)
        self->bytes = 0;
    if (!self->txn && !(self->txn = tables_begin (self->tables, true, error)))
        return -1;
    size_t bytes = self->bytes;
    arena_init (&arena, 0, memory, sizeof (memory));
    while (rc == 0 && done.results.count < TURN_ENTRIES && self->bytes - bytes < TURN_BYTES &&
           !ledger_backlog_is_open (&self->backlog) && (entry = first_entry (self)))
        rc = apply_entry (self, entry, &results[done.results.count++], &arena, error);
    done.done = self->applied;
    if (rc == 0)
        context_send (ctx, &self->requester, &applied_record, &done);
    arena_reset (&arena);
    return rc;
}

/*  A command that writes thousands of jobs takes many turns, so that heartbeats pass meanwhile. */
static int continue_command (ledger_t *self, nexus_error_t *error)
{
    ledger_writer_t writer = {.txn = self->txn, .backlog = &self->backlog};
    const int rc = ledger_continue (&writer, error);
    self->changed |= writer.changed;
    return rc;
}

/*  Commits what is applied, together with the applied index. */
static int commit (ledger_t *self, nexus_error_t *error)
{
    if (ledger_put_number (self->txn, LEDGER_META, ledger_key_text (LEDGER_APPLIED_TERM),
                           self->term, error) ||
        ledger_put_number (self->txn, LEDGER_META, ledger_key_text (LEDGER_APPLIED), self->applied,
                           error) ||
        requests_flush (self->requests, self->txn, error) ||
        kv_sizes_flush (&self->kv_sizes, self->txn, error) ||
        audit_tree_flush (&self->audit, self->txn, error) || tables_commit (&self->txn, error))
        return -1;
    self->visible = self->applied;
    return 0;
}

/*  Reads the applied configuration of the masters, for an election that starts. */
static int read_conf (ledger_t *self, arena_t *arena, cluster_conf_t *conf, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    int rc = ledger_get_conf (txn, arena, conf, error);
    tables_abort (&txn);
    return rc;
}

/*  Sends the visible index to the election, the subscribers and the waiting requests. */
static int tell (ledger_t *self, context_t *ctx, nexus_error_t *error)
{
    applied_t visible = {.index = self->visible, .done = self->visible};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = self->asked_for_state ? read_conf (self, &arena, &visible.conf, error) : 0;
    if (rc == 0) {
        self->asked = self->asked_for_state = false;
        context_send (ctx, &self->requester, &applied_record, &visible);
        metric_set (self->applied_metric, (double)self->visible);
        ledger_changed_t changed = {.index = self->visible, .tables = self->changed};
        for (size_t i = 0; i < self->subscriber_count; i++)
            if (self->changed & self->subscribers[i].tables)
                context_send (ctx, &self->subscribers[i].address, &ledger_changed_record, &changed);
        answer_waits (self, ctx);
        if (self->changed & (JOB_TABLES | AUDIT_TABLES))
            answer_job_waits (self, ctx, 0, self->changed);
        self->changed = 0;
    }
    arena_reset (&arena);
    return rc;
}

/*  Does one step: applies some entries, or commits what is applied. */
static void work (ledger_t *self, context_t *ctx)
{
    nexus_error_t error = {NEXUS_OK, ""};
    bool enough = self->txn && (self->applied - self->visible >= TRANSACTION_ENTRIES ||
                                self->bytes >= TRANSACTION_BYTES);
    int rc = 0;
    if (ledger_backlog_is_open (&self->backlog))
        rc = continue_command (self, &error);
    else if (!enough && first_entry (self))
        rc = apply_some (self, ctx, &error);
    else if ((self->txn && commit (self, &error)) || tell (self, ctx, &error))
        rc = -1;
    if (rc)
        fail (self, ctx, &error);
}

static bool has_work (ledger_t *self)
{
    return !self->failed && (self->txn || self->asked || first_entry (self));
}

/*  Lets other actors run first: a message to ourselves arrives after their turns. */
static void let_others (ledger_t *self, context_t *ctx, unsigned turns)
{
    self->turns_before = turns;
    self->turn_came = false;
    if (turns)
        context_send (ctx, context_self (ctx), &done_record, &(done_t){0});
}

static int become_copy (ledger_t *self, context_t *ctx, uint64_t index, nexus_error_t *error)
{
    if (!self->args->restore)
        return nexus_error_set (error, NEXUS_INVALID, "ledger: there are no copies here");
    if (self->args->restore (self->args->restore_context, error) || load (self, ctx, error))
        return -1;
    if (self->applied >= index)
        return 0;
    return nexus_error_set (
        error, NEXUS_CORRUPT,
        "ledger: the snapshot ends at log index %llu, but the Raft log starts after %llu",
        (unsigned long long)self->applied, (unsigned long long)index);
}

/*  Replaces the tables by the durable snapshot. All tables count as changed for the subscribers. */
static void restore (ledger_t *self, context_t *ctx, const message_t *message)
{
    const ledger_restore_t *wanted = message->body;
    nexus_error_t error = {NEXUS_OK, ""};
    while (has_work (self))
        work (self, ctx);
    if (self->failed)
        return;
    if (self->applied < wanted->index && become_copy (self, ctx, wanted->index, &error)) {
        fail (self, ctx, &error);
        return;
    }
    self->changed = ~UINT64_C (0) >> 1;
    self->requester = message->from;
    self->asked = self->asked_for_state = true;
}

static void ledger_receive (void *state, context_t *ctx, const message_t *message)
{
    ledger_t *self = state;
    if (message_body (message, kv_get))
        ledger_reads_take (&self->reads, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (message->flags & MESSAGE_REPLY)
        ledger_reads_confirmed (&self->reads, ctx, self->tables, message);
    else if (message_body (message, ledger_subscribe))
        subscribe (self, ctx, message);
    else if (message_body (message, ledger_wait))
        wait_for_index (self, ctx, message);
    else if (message_body (message, job_wait))
        wait_for_job (self, ctx, message);
    else if (message_body (message, ledger_restore))
        restore (self, ctx, message);
    else if (message_body (message, apply))
        take (self, message_retain ((message_t *)message));
    else if (message_body (message, done))
        self->turn_came = true;
}

static void ledger_end_turn (void *state, context_t *ctx)
{
    ledger_t *self = state;
    if (self->turn_came)
        let_others (self, ctx, self->turns_before - 1);
    if (!self->turns_before && has_work (self)) {
        work (self, ctx);
        let_others (self, ctx, has_work (self) ? TURNS_BETWEEN : 0);
    }
    ledger_reads_end_turn (&self->reads, ctx, self->tables);
}

static void ledger_stop (void *state, context_t *ctx)
{
    ledger_t *self = state;
    if (self->txn)
        tables_abort (&self->txn);
    for (size_t i = 0; i < self->waiting_count; i++)
        message_release ((message_t **)&self->waiting[i]);
    free (self->waiting);
    for (size_t i = 0; i < self->waits.count; i++)
        message_release (&self->waits.items[i]);
    array_free (&self->waits);
    for (size_t i = 0; i < self->job_waits.count; i++)
        message_release (&self->job_waits.items[i]);
    array_free (&self->job_waits);
    ledger_reads_end (&self->reads, ctx);
    requests_destroy (&self->requests);
    ledger_backlog_clear (&self->backlog);
}

const behaviour_t ledger_behaviour = {
    .name = "ledger",
    .state_size = sizeof (ledger_t),
    .start = ledger_start,
    .receive = ledger_receive,
    .end_turn = ledger_end_turn,
    .stop = ledger_stop,
};
