/*  transfer - sends or gets many chunks of files at once */
#include "cli/client/transfer.h"

#include "actors/protocol/messages/chunk_batch.h"
#include "runtime/array.h"
#include "runtime/clock.h"

#include <pthread.h>
#include <sodium.h>
#include <stdlib.h>

enum {
    THREADS_MAX = 32,
    WINDOW_FIRST = 2 * CHUNK_BYTES_MAX,
    WINDOW_MAX = THREADS_MAX * CHUNK_BYTES_MAX,
    COST_LEAST = CHUNK_BYTES_MAX / CHUNK_BATCH_MAX, /* what a small item takes of the window */
    QUICK_MS = 400,
    SLOW_MS = 1200
};

typedef struct {
    transfer_t *transfer;
    client_t *client;
    pthread_t thread;
} runner_t;

struct transfer {
    client_t *model; /* of the threads' clients */
    transfer_fn *run;
    void *owner;
    int64_t round_trip_ms;
    atomic_bool ends;
    pthread_mutex_t mutex; /* protects the rest */
    pthread_cond_t work, done;
    ARRAY (transfer_item_t) items;
    size_t next, finished;  /* items */
    size_t running, window; /* bytes that are under way, and may be */
    runner_t runners[THREADS_MAX];
    size_t runner_count, idle;
    nexus_error_t error; /* the first one */
};

const char *transfer_path (client_t *client, const record_key_t *chunk)
{
    char hex[2 * sizeof (chunk->bytes) + 1];
    return client_path (client, "/api/v1/chunks/{}",
                        sodium_bin2hex (hex, sizeof (hex), chunk->bytes, sizeof (chunk->bytes)));
}

/*  Round trips are no sign of a queue. A new connection needs about seven for its first chunk. */
size_t transfer_adapt (size_t window, size_t size, int64_t duration_ms, int64_t round_trip_ms)
{
    if (duration_ms < QUICK_MS + 2 * round_trip_ms)
        return window + size < WINDOW_MAX ? window + size : WINDOW_MAX;
    if (duration_ms > SLOW_MS + 7 * round_trip_ms)
        return window > CHUNK_BYTES_MAX + size ? window - size : CHUNK_BYTES_MAX;
    return window;
}

static size_t cost_of (const transfer_item_t *item)
{
    return item->size > COST_LEAST ? item->size : COST_LEAST;
}

/*  ---- with the mutex ---------------------------------------------------------------------- */

static bool may_start (const transfer_t *self)
{
    return !self->ends && self->next < self->items.count &&
           self->running + cost_of (&self->items.items[self->next]) <= self->window;
}

static void fail (transfer_t *self, const nexus_error_t *error)
{
    if (!self->ends)
        self->error = *error;
    self->ends = true;
    pthread_cond_signal (&self->done);
}

static int report (const transfer_t *self, nexus_error_t *error)
{
    if (!self->error.code)
        return 0;
    *error = self->error;
    return -1;
}

static void *run_items (void *argument);

/*  Finds a thread for the next item. A new one costs a handshake, so it needs enough work. */
static void wake (transfer_t *self)
{
    nexus_error_t error;
    if (!may_start (self))
        return;
    if (self->idle) {
        pthread_cond_signal (&self->work);
        return;
    }
    if (self->runner_count == THREADS_MAX || self->items.count - self->next <= self->runner_count)
        return;
    runner_t *runner = &self->runners[self->runner_count];
    *runner = (runner_t){self, client_new_patient (self->model, &self->ends, &error)};
    if (runner->client && !pthread_create (&runner->thread, NULL, run_items, runner)) {
        self->runner_count++;
        return;
    }
    if (runner->client)
        nexus_error_set (&error, NEXUS_EXHAUSTED, "cannot start a thread to move the files");
    client_destroy (&runner->client);
    if (!self->runner_count)
        fail (self, &error);
}

/*  Runs the next items, and releases the mutex meanwhile. They travel together only if enough are
    left for the other threads. */
static void run_next (transfer_t *self, client_t *client, void *room)
{
    nexus_error_t error;
    transfer_item_t items[CHUNK_BATCH_MAX];
    size_t count = 0, cost = 0, most = (self->items.count - self->next - 1) / THREADS_MAX + 1;
    while (count < most && cost + cost_of (&self->items.items[self->next]) <= CHUNK_BYTES_MAX) {
        items[count] = self->items.items[self->next++];
        cost += cost_of (&items[count++]);
    }
    self->running += cost;
    wake (self);
    pthread_mutex_unlock (&self->mutex);
    int64_t begun_ns = clock_now_ns ();
    int rc = self->run (self->owner, client, items, count, room, &error);
    int64_t duration_ms = (clock_now_ns () - begun_ns) / 1000000;
    pthread_mutex_lock (&self->mutex);
    size_t window = transfer_adapt (self->window, cost, duration_ms, self->round_trip_ms);
    /*  A window that is not used says nothing about the link. */
    if (window < self->window || self->running + CHUNK_BYTES_MAX > self->window)
        self->window = window;
    self->running -= cost;
    self->finished += count;
    if (rc)
        fail (self, &error);
    if (self->finished == self->items.count)
        pthread_cond_signal (&self->done);
}

/*  ---- threads ----------------------------------------------------------------------------- */

/*  A thread that has finished an item takes the next one, so few connections stay in use. */
static void *run_items (void *argument)
{
    const runner_t *runner = argument;
    transfer_t *self = runner->transfer;
    void *room = memory_new (CHUNK_BYTES_MAX);
    pthread_mutex_lock (&self->mutex);
    while (!self->ends)
        if (may_start (self))
            run_next (self, runner->client, room);
        else {
            self->idle++;
            pthread_cond_wait (&self->work, &self->mutex);
            self->idle--;
        }
    pthread_mutex_unlock (&self->mutex);
    free (room);
    return NULL;
}

transfer_t *transfer_new (const client_t *client, transfer_fn *run, void *owner)
{
    transfer_t *self = memory_new (sizeof (*self));
    *self = (transfer_t){.run = run,
                         .owner = owner,
                         .round_trip_ms = client_round_trip_ms (client),
                         .mutex = PTHREAD_MUTEX_INITIALIZER,
                         .work = PTHREAD_COND_INITIALIZER,
                         .done = PTHREAD_COND_INITIALIZER,
                         .window = WINDOW_FIRST};
    self->model = client_new_patient (client, NULL, &self->error);
    self->ends = !self->model;
    return self;
}

int transfer_add (transfer_t *self, transfer_item_t item, nexus_error_t *error)
{
    pthread_mutex_lock (&self->mutex);
    *array_add (&self->items) = item;
    wake (self);
    int rc = report (self, error);
    pthread_mutex_unlock (&self->mutex);
    return rc;
}

int transfer_check (transfer_t *self, nexus_error_t *error)
{
    pthread_mutex_lock (&self->mutex);
    int rc = report (self, error);
    pthread_mutex_unlock (&self->mutex);
    return rc;
}

int transfer_wait (transfer_t *self, nexus_error_t *error)
{
    pthread_mutex_lock (&self->mutex);
    while (!self->ends && self->finished < self->items.count)
        pthread_cond_wait (&self->done, &self->mutex);
    int rc = report (self, error);
    pthread_mutex_unlock (&self->mutex);
    return rc;
}

void transfer_destroy (transfer_t **self_p)
{
    transfer_t *self = *self_p;
    if (!self)
        return;
    pthread_mutex_lock (&self->mutex);
    self->ends = true;
    pthread_cond_broadcast (&self->work);
    pthread_mutex_unlock (&self->mutex);
    for (size_t i = 0; i < self->runner_count; i++) {
        pthread_join (self->runners[i].thread, NULL);
        client_destroy (&self->runners[i].client);
    }
    client_destroy (&self->model);
    array_free (&self->items);
    free (self);
    *self_p = NULL;
}

void transfer_explain (nexus_error_t *error)
{
    if (error->code == NEXUS_UNAVAILABLE || error->code == NEXUS_DEADLINE)
        nexus_error_prefix (error, "the transfer has stopped, and the same command continues it: ");
}
