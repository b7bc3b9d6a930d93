/*  obstacles - finds out whether a new key of a worker would disturb a job */
#include "actors/rotation/obstacles.h"

#include <string.h>

typedef struct {
    obstacles_t *obstacles;
    const worker_t *worker;
} listing_t;

/*  The rows of a worker are sorted by job. */
static bool add_job (void *context, slice_t key, slice_t value)
{
    const listing_t *listing = context;
    obstacles_t *self = listing->obstacles;
    const char *job_id = (const char *)key.data + sizeof (record_key_t);
    const obstacle_t *last = self->list.count ? &self->list.items[self->list.count - 1] : NULL;
    (void)value;
    if (last && last->worker == listing->worker && strcmp (last->job_id, job_id) == 0)
        return true;
    job_id = arena_strdup (&self->arena, job_id);
    if (job_id)
        *array_add (&self->list) = (obstacle_t){job_id, listing->worker};
    return job_id != NULL;
}

static void list_obstacles (obstacles_t *self)
{
    for (size_t i = 0; !self->is_listed && i < self->count; i++) {
        const worker_t *worker = &self->workers[i];
        if (worker_is_silent (worker))
            tables_each (self->txn, LEDGER_PLACEMENTS,
                         (slice_t){worker->key.bytes, sizeof (worker->key.bytes)},
                         (slice_t){NULL, 0}, add_job, &(listing_t){self, worker});
    }
    self->is_listed = true;
}

static bool has_job (const obstacles_t *self, const worker_t *worker, const char *job_id)
{
    ledger_key_t row = ledger_key_placement (&worker->key, job_id, false, 0);
    return tables_has_prefix (self->txn, LEDGER_PLACEMENTS,
                              (slice_t){row.bytes, sizeof (record_key_t) + strlen (job_id) + 1});
}

bool obstacles_is_good_time (obstacles_t *self, const worker_t *worker)
{
    list_obstacles (self);
    for (size_t i = 0; i < self->list.count; i++)
        if (has_job (self, worker, self->list.items[i].job_id))
            return false;
    return !worker_is_silent (worker);
}

int obstacles_read (obstacles_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    *self = (obstacles_t){.txn = txn};
    arena_init (&self->arena, 0, NULL, 0);
    return ledger_list_workers (txn, &self->arena, &self->workers, &self->count, error);
}

void obstacles_free (obstacles_t *self)
{
    array_free (&self->list);
    arena_reset (&self->arena);
}
