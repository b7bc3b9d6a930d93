/*  obstacles - finds out whether a new key of a worker would disturb a job */
#include "actors/rotation/obstacles.h"

#include <string.h>

static bool is_older (const worker_t *worker)
{
    return !(worker->features & WORKER_FEATURE_ROTATION);
}

static bool is_older_or_silent (const worker_t *worker)
{
    return is_older (worker) || worker_is_silent (worker);
}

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
        if (is_older_or_silent (worker))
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

static const obstacle_t *find_obstacle (obstacles_t *self, const worker_t *worker,
                                        bool (*counts) (const worker_t *))
{
    list_obstacles (self);
    for (size_t i = 0; i < self->list.count; i++)
        if (counts (self->list.items[i].worker) &&
            has_job (self, worker, self->list.items[i].job_id))
            return &self->list.items[i];
    return NULL;
}

const char *obstacles_explain (obstacles_t *self, const worker_t *worker)
{
    if (is_older (worker))
        return "its release cannot replace keys: upgrade it";
    const obstacle_t *obstacle = find_obstacle (self, worker, is_older);
    if (!obstacle)
        return "";
    const char *text = arena_printf (&self->arena,
                                     "it runs job %s with worker %s, whose release cannot learn a "
                                     "new key: upgrade that worker, or wait for the job's end",
                                     obstacle->job_id, obstacle->worker->name);
    return text ? text : "it runs a job with a worker of an older release";
}

const worker_t *obstacles_find_older (const obstacles_t *self)
{
    for (size_t i = 0; i < self->count; i++)
        if (self->workers[i].session && is_older (&self->workers[i]))
            return &self->workers[i];
    return NULL;
}

bool obstacles_is_good_time (obstacles_t *self, const worker_t *worker)
{
    return !is_older_or_silent (worker) && !find_obstacle (self, worker, is_older_or_silent);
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
