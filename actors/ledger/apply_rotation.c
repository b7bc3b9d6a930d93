/*  apply_rotation - commands that replace the keys of workers (actors/protocol/messages/rotation.h) */
#include "actors/ledger/commands.h"
#include "actors/protocol/messages/rotation.h"
#include "runtime/planted.h"

#include <string.h>

/*  ---- holders of a key ---------------------------------------------------------------- */

typedef struct {
    application_t *application;
    const record_key_t *key;
    bool found;
} search_t;

static bool compare_credentials (void *context, slice_t id, slice_t row)
{
    search_t *self = context;
    worker_t worker;
    (void)id;
    /*  Each join searches all workers, so only a row that contains the bytes is decoded. */
    self->found = memmem (row.data, row.size, self->key->bytes, sizeof (self->key->bytes)) &&
                  !record_decode (&worker_record, row.data, row.size, &self->application->arena,
                                  &worker, NULL) &&
                  (record_key_equal (&worker.credential, self->key) ||
                   record_key_equal (&worker.next_credential, self->key));
    return !self->found;
}

static bool read_removed (application_t *self, removed_workers_t *ret_removed)
{
    if (ledger_get_removed (self->txn, &self->arena, ret_removed, self->error))
        self->fatal = true;
    return !self->fatal;
}

bool application_is_credential (application_t *self, const record_key_t *key)
{
    search_t search = {.application = self, .key = key};
    removed_workers_t removed;
    if (record_key_is_zero (key) || !read_removed (self, &removed))
        return false;
    for (size_t i = 0; i < removed.workers.count; i++)
        if (record_key_equal (&removed.workers.items[i].credential, key) ||
            record_key_equal (&removed.workers.items[i].next_credential, key))
            return true;
    tables_each (self->txn, LEDGER_WORKERS, (slice_t){NULL, 0}, (slice_t){NULL, 0},
                 compare_credentials, &search);
    return search.found;
}

/*  Nothing proves that a worker owns the key that it offers, so it must not be any node's. */
static bool is_taken (application_t *self, const record_key_t *key)
{
    static const ledger_table_t tables[] = {LEDGER_MASTERS, LEDGER_WORKERS, LEDGER_TOKENS,
                                            LEDGER_PLUGINS};
    removed_workers_t removed;
    for (size_t i = 0; i < sizeof (tables) / sizeof (tables[0]); i++)
        if (application_has (self, tables[i], ledger_key_node (key)))
            return true;
    if (record_key_is_zero (key) || !read_removed (self, &removed))
        return true;
    for (size_t i = 0; i < removed.workers.count; i++)
        if (record_key_equal (&removed.workers.items[i].key, key))
            return true;
    return application_is_credential (self, key);
}

/*  ---- the commands -------------------------------------------------------------------- */

static int get_worker (application_t *self, const record_key_t *id, worker_t *ret_worker)
{
    if (application_get (self, LEDGER_WORKERS, ledger_key_node (id), ret_worker))
        return 0;
    return self->fatal ? -1
                       : nexus_error_set (self->error, NEXUS_NOT_FOUND, "the worker was removed");
}

static void put_worker (application_t *self, const worker_t *worker)
{
    application_put (self, LEDGER_WORKERS, ledger_key_node (&worker->key), &worker_record, worker);
}

static int refuse_outdated (application_t *self, const worker_t *worker)
{
    return nexus_error_set (self->error, NEXUS_CONFLICT,
                            "the keys of worker %s have changed meanwhile: try again",
                            worker->name);
}

/*  A next key may be on the disk already, so it may be as exposed as the current one. */
static void ask (application_t *self, worker_t *worker)
{
    bool has_next = !record_key_is_zero (&worker->next_credential) && !PLANTED (REQUEST_ABSORBED);
    uint64_t wanted = worker->rotations + (has_next ? 2 : 1);
    if (wanted <= worker->rotations_wanted)
        return;
    worker->rotations_wanted = wanted;
    put_worker (self, worker);
}

static int ask_all (application_t *self, const record_strings_t *sites)
{
    worker_t *workers = NULL;
    size_t count = 0;
    if (ledger_list_workers (self->txn, &self->arena, &workers, &count, self->error)) {
        self->fatal = true;
        return -1;
    }
    for (size_t i = 0; i < count; i++)
        if (rotation_covers (sites, &workers[i]))
            ask (self, &workers[i]);
    return 0;
}

int apply_ask_rotation (application_t *self, const void *body)
{
    const ask_rotation_t *command = body;
    worker_t worker;
    if (record_key_is_zero (&command->worker))
        return ask_all (self, &command->sites);
    if (get_worker (self, &command->worker, &worker))
        return -1;
    if (record_key_is_zero (&command->expired) ||
        (record_key_equal (&command->expired, rotation_credential (&worker)) &&
         !rotation_is_pending (&worker)))
        ask (self, &worker);
    return 0;
}

int apply_offer_key (application_t *self, const void *body)
{
    const offer_key_t *command = body;
    worker_t worker;
    if (get_worker (self, &command->worker, &worker))
        return -1;
    if (!record_key_equal (&command->credential, rotation_credential (&worker)) ||
        (!record_key_equal (&command->replaces, &worker.next_credential) &&
         !PLANTED (LATE_OFFER)) ||
        (!command->vouched && !rotation_is_pending (&worker)))
        return refuse_outdated (self, &worker);
    /*  A directory that was restored from an old copy may have the worker's first key. */
    bool is_first = command->vouched && record_key_equal (&command->next, &worker.key) &&
                    !record_key_equal (&command->next, rotation_credential (&worker));
    if (!is_first && is_taken (self, &command->next))
        return self->fatal ? -1
                           : nexus_error_set (self->error, NEXUS_EXISTS,
                                              "key: a node or a token of this cluster has it, or "
                                              "had it; expected the public key in the directory of "
                                              "worker %s",
                                              worker.name);
    worker.next_credential = command->next;
    worker.rotation_waits = "";
    if (command->vouched)
        worker.rotations_wanted = worker.rotations + 2;
    put_worker (self, &worker);
    return 0;
}

int apply_retire_key (application_t *self, const void *body)
{
    const retire_key_t *command = body;
    worker_t worker;
    if (get_worker (self, &command->worker, &worker))
        return -1;
    if (record_key_is_zero (&command->next) ||
        !record_key_equal (&command->next, &worker.next_credential))
        return refuse_outdated (self, &worker);
    worker.credential = command->next;
    worker.next_credential = (record_key_t){{0}};
    worker.rotations++;
    worker.rotated_ms = command->time_ms;
    worker.rotation_waits = "";
    put_worker (self, &worker);
    application_add_event (self, EVENT_WORKER, worker.name, -1, "key_rotated",
                           "it has a new key, and the former one is refused");
    return 0;
}

int apply_explain_rotation (application_t *self, const void *body)
{
    const explain_rotation_t *command = body;
    worker_t worker;
    if (get_worker (self, &command->worker, &worker))
        return -1;
    if (!rotation_is_pending (&worker) || strcmp (worker.rotation_waits, command->reason) == 0)
        return 0;
    worker.rotation_waits = command->reason;
    put_worker (self, &worker);
    if (*command->reason)
        application_add_event (self, EVENT_WORKER, worker.name, -1, "rotation_waits",
                               command->reason);
    return 0;
}
