/*  job_index - the ids and phases of all jobs, in the order of their submission */
#include "actors/gateway/api/job_index.h"

#include "runtime/fnv.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef struct {
    job_index_t *index;
    tables_txn_t *txn;
    arena_t arena; /* for one row */
    nexus_error_t *error;
    int failed;
} reading_t;

uint64_t job_index_hash (const char *owner)
{
    return fnv_add (FNV_EMPTY, owner, strlen (owner));
}

/*  Every id ends with the job's number: mnist-17. */
static job_entry_t *set_phase (job_index_t *self, const char *id, int phase)
{
    uint64_t number = strtoull (strrchr (id, '-') + 1, NULL, 10);
    array_extend (&self->jobs, number);
    job_entry_t *job = &self->jobs.items[number - 1];
    if (*job->id)
        self->counts[job->phase]--;
    snprintf (job->id, sizeof (job->id), "%s", id);
    job->phase = (job_phase_t)phase;
    self->counts[phase]++;
    return job;
}

static void take_record (job_entry_t *entry, const job_t *job)
{
    entry->owner = job_index_hash (job->owner);
    entry->awaits_outputs = job_has_outputs (&job->spec);
}

static void note_start (job_index_t *self, job_entry_t *entry)
{
    if (entry->awaits_outputs)
        *array_add (&self->keeping) = (uint64_t)(entry - self->jobs.items) + 1;
    entry->awaits_outputs = false;
}

static bool read_job (void *context, slice_t key, slice_t value)
{
    (void)key;
    reading_t *self = context;
    job_t job;
    arena_reset (&self->arena);
    self->failed =
        record_decode (&job_record, value.data, value.size, &self->arena, &job, self->error);
    if (self->failed)
        return false;
    job_entry_t *entry = set_phase (self->index, job.id, job.phase);
    take_record (entry, &job);
    if (job.epoch)
        note_start (self->index, entry);
    return true;
}

static bool read_event (void *context, slice_t key, slice_t value)
{
    (void)key;
    reading_t *self = context;
    event_t event;
    arena_reset (&self->arena);
    self->failed =
        record_decode (&event_record, value.data, value.size, &self->arena, &event, self->error);
    int phase = self->failed ? -1 : record_choice_value (&job_phase_choices, event.state);
    if (phase < 0 || event.topic != EVENT_JOB)
        return !self->failed;
    job_entry_t *entry = set_phase (self->index, event.name, phase);
    job_t job;
    const int found =
        entry->owner ? 0 : ledger_get_job (self->txn, event.name, &self->arena, &job, self->error);
    if (found > 0)
        take_record (entry, &job);
    if (phase != JOB_QUEUED && !job_phase_ended ((job_phase_t)phase))
        note_start (self->index, entry);
    self->failed = found < 0;
    return !self->failed;
}

int job_index_refresh (job_index_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    uint64_t last = ledger_number (txn, LEDGER_LAST_EVENT);
    reading_t reading = {.index = self, .txn = txn, .error = error};
    if (last == self->event && last)
        return 0;
    arena_init (&reading.arena, 0, NULL, 0);
    if (self->event && last > self->event && ledger_oldest_event (txn) <= self->event) {
        ledger_key_t from = ledger_key_event (self->event + 1, 0);
        tables_each (txn, LEDGER_EVENTS, (slice_t){NULL, 0}, ledger_slice (&from), read_event,
                     &reading);
    } else {
        job_index_free (self);
        tables_each (txn, LEDGER_JOBS, (slice_t){NULL, 0}, (slice_t){NULL, 0}, read_job, &reading);
    }
    arena_reset (&reading.arena);
    self->event = reading.failed ? 0 : last;
    return reading.failed ? -1 : 0;
}

void job_index_free (job_index_t *self)
{
    array_free (&self->jobs);
    array_free (&self->keeping);
    *self = (job_index_t){.event = 0};
}
