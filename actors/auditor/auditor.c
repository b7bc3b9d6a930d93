/*  auditor - the actor on a worker that notices if masters rewrite the audit */
#include "actors/auditor/auditor.h"

#include "actors/protocol/messages/audit.h"
#include "actors/protocol/tables/audit_tree.h"
#include "transport/record_file.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    PERIOD_MS = 5000,
    ALARM_MS = 1000, /* the same while an alarm must be sent */
    START_MS = 2000, /* longest random delay, so that workers do not all ask at once */
    PROOF_MS = 3000,
    MASTERS_MAX = 96
};

typedef struct {
    record_key_t key;
    char name[64];
    bool rewritten; /* its last proof was wrong */
} auditor_master_t;

typedef struct {
    const char *path;
    auditor_master_t masters[MASTERS_MAX];
    size_t master_count, next;
    merkle_t tree;
    uint64_t restored;
    char fault[500];
    char alarm[500];      /* text for the masters */
    size_t alarms_left;   /* masters that have not received the alarm yet */
    uint64_t correlation; /* of the request that waits for an answer; 0: none */
    auditor_master_t *asked;
    bool save_failed;
} auditor_t;

static void set_masters (auditor_t *self, const master_t *masters, size_t count)
{
    self->master_count = 0;
    self->asked = NULL;
    self->correlation = 0;
    for (size_t i = 0; i < count && i < MASTERS_MAX; i++) {
        auditor_master_t *master = &self->masters[self->master_count++];
        master->rewritten = false;
        master->key = masters[i].key;
        snprintf (master->name, sizeof (master->name), "%s", masters[i].name);
    }
}

/*  ---- the file ------------------------------------------------------------------------- */

static audit_memory_t describe (const auditor_t *self)
{
    size_t peaks = (size_t)__builtin_popcountll (self->tree.size);
    return (audit_memory_t){.size = self->tree.size,
                            .root = merkle_root (&self->tree),
                            .hashes = {self->tree.peaks[0].bytes, peaks * sizeof (record_key_t)},
                            .restored = self->restored,
                            .fault = self->fault};
}

static void save (auditor_t *self, context_t *ctx)
{
    nexus_error_t error;
    audit_memory_t memory = describe (self);
    bool failed = record_file_save (&audit_memory_record, self->path, &memory, &error) != 0;
    if (failed && !self->save_failed)
        log_warning (context_log (ctx),
                     "cannot save what this worker remembers of the audit; it is kept in memory",
                     LOG_TEXT ("reason", error.text));
    self->save_failed = failed;
}

static void read_file (auditor_t *self, context_t *ctx)
{
    nexus_error_t error;
    audit_memory_t memory;
    audit_proof_t proof;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = record_file_load (&audit_memory_record, self->path, &arena, &memory, &error);
    if (rc == 0) {
        proof = (audit_proof_t){.size = memory.size, .root = memory.root, .hashes = memory.hashes};
        if (audit_follow (&self->tree, &proof)) {
            self->restored = memory.restored;
            snprintf (self->fault, sizeof (self->fault), "%s", memory.fault);
        } else
            rc = nexus_error_set (&error, NEXUS_CORRUPT, "%s: its hashes do not belong together",
                                  self->path);
    }
    if (rc && error.code != NEXUS_NOT_FOUND)
        log_warning (context_log (ctx),
                     "cannot read what this worker remembers of the audit: it begins again",
                     LOG_TEXT ("reason", error.text));
    arena_reset (&arena);
}

/*  ---- proofs --------------------------------------------------------------------------- */

static void set_alarm (auditor_t *self, const char *text)
{
    snprintf (self->alarm, sizeof (self->alarm), "%s", text);
    self->alarms_left = self->master_count;
}

static void report_rewrite (auditor_t *self, context_t *ctx, auditor_master_t *master)
{
    if (master->rewritten)
        return;
    master->rewritten = true;
    char text[sizeof (self->fault)];
    snprintf (text, sizeof (text),
              "the audit of master %s does not continue the %" PRIu64
              " entries that this worker remembers: entries were changed or removed",
              master->name, self->tree.size);
    snprintf (self->fault, sizeof (self->fault), "%s", text);
    log_error (context_log (ctx), "the audit was rewritten", LOG_TEXT ("reason", text));
    set_alarm (self, text);
    save (self, ctx);
}

/*  After nexus restore, the entries since the backup are lost. This is reported, and the auditor
    begins again. */
static void begin_again (auditor_t *self, context_t *ctx, uint64_t restored)
{
    char text[sizeof (self->alarm)];
    if (self->tree.size) {
        snprintf (text, sizeof (text),
                  "the masters were restored from a backup; before that, this worker knew %" PRIu64
                  " entries of the audit",
                  self->tree.size);
        log_warning (context_log (ctx), "the audit begins again", LOG_TEXT ("reason", text));
        set_alarm (self, text);
    }
    self->tree.size = 0;
    self->restored = restored;
    self->fault[0] = 0;
}

/*  Returns whether this ends the fault: no master has a rewritten audit any more. */
static bool clear_fault (auditor_t *self, auditor_master_t *master)
{
    master->rewritten = false;
    for (size_t i = 0; i < self->master_count; i++)
        if (self->masters[i].rewritten)
            return false;
    bool ends = *self->fault;
    self->fault[0] = 0;
    return ends;
}

static void take_proof (auditor_t *self, context_t *ctx, const audit_proof_t *proof)
{
    auditor_master_t *master = self->asked;
    if (proof->restored > self->restored) {
        begin_again (self, ctx, proof->restored);
        return;
    }
    if (proof->restored < self->restored || proof->size < self->tree.size)
        return; /* this master lags */
    uint64_t before = self->tree.size;
    if (!audit_follow (&self->tree, proof)) {
        report_rewrite (self, ctx, master);
        return;
    }
    if (clear_fault (self, master) || self->tree.size != before)
        save (self, ctx);
}

static void ask (auditor_t *self, context_t *ctx)
{
    auditor_master_t *master = &self->masters[self->next++ % self->master_count];
    address_t gateway = address_remote (&master->key, "gateway", 0);
    audit_proof_get_t get = {.known = self->tree.size,
                             .alarm = self->alarms_left ? self->alarm : ""};
    self->asked = master;
    self->correlation = context_request (ctx, &gateway, &audit_proof_get_record, &get, PROOF_MS);
}

/*  ---- the actor ------------------------------------------------------------------------ */

static void auditor_receive (void *state, context_t *ctx, const message_t *message)
{
    auditor_t *self = state;
    const master_list_t *list = message_body (message, master_list);
    const audit_proof_t *proof = message_body (message, audit_proof);
    if (message->flags & MESSAGE_REPLY) {
        if (message->correlation != self->correlation || !self->asked)
            return;
        self->correlation = 0;
        self->alarms_left -= proof && self->alarms_left;
        if (proof)
            take_proof (self, ctx, proof);
    } else if (message->role == ROLE_LOCAL && list)
        set_masters (self, list->masters.items, list->masters.count);
    else if (message->role == ROLE_MASTER && message_body (message, audit_memory_get)) {
        audit_memory_t memory = describe (self);
        context_reply (ctx, message, &audit_memory_record, &memory);
    }
}

static void auditor_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    auditor_t *self = state;
    if (self->master_count && !self->correlation)
        ask (self, ctx);
    context_after (ctx, MS_TO_NS (self->alarms_left ? ALARM_MS : PERIOD_MS), 0);
}

static int auditor_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    auditor_t *self = state;
    const auditor_args_t *auditor_args = args;
    (void)error;
    self->path = auditor_args->path;
    set_masters (self, auditor_args->masters, auditor_args->master_count);
    read_file (self, ctx);
    context_after (ctx, MS_TO_NS ((int64_t)(context_random (ctx) % START_MS)), 0);
    return 0;
}

const behaviour_t auditor_behaviour = {
    .name = "auditor",
    .state_size = sizeof (auditor_t),
    .start = auditor_start,
    .receive = auditor_receive,
    .timer = auditor_timer,
};
