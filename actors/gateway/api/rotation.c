/*  rotation - the operations that ask workers for new keys */
#include "actors/protocol/messages/rotation.h"
#include "actors/gateway/api/handlers.h"

#include <stdlib.h>
#include <string.h>

static int find_named (call_t *call, worker_t *ret_worker)
{
    return call_find_worker (call, ((const rotation_request_t *)call->input)->worker_id,
                             ret_worker);
}

static int show_worker (call_t *call)
{
    return find_named (call, call->output);
}

/*  A wrong key could displace the one that a connected worker is switching to. */
static int vouch_for_key (call_t *call)
{
    const rotation_request_t *request = call->input;
    worker_t worker;
    if (!call_reply (call, cluster_view))
        return call_reply_failed (call);
    if (find_named (call, &worker))
        return -1;
    if (record_key_equal (&request->key, rotation_credential (&worker)) ||
        record_key_equal (&request->key, &worker.next_credential))
        return call_propose (
            call, &ask_rotation_record,
            &(ask_rotation_t){.worker = worker.key, .time_ms = context_wall_ms (call->ctx)},
            show_worker);
    const worker_view_t *seen = call_view_worker (call, &worker.key);
    if (seen && seen->alive)
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "worker %s is connected with another key. If that is your machine, "
                                "leave out the key. If not, someone has a copy of its key: run "
                                "nexus worker remove %s, and join again",
                                worker.name, worker.name);
    offer_key_t command = {.worker = worker.key,
                           .credential = *rotation_credential (&worker),
                           .replaces = worker.next_credential,
                           .next = request->key,
                           .vouched = true,
                           .time_ms = context_wall_ms (call->ctx)};
    return call_propose (call, &offer_key_record, &command, show_worker);
}

int api_rotate_worker (call_t *call)
{
    const rotation_request_t *request = call->input;
    bool has_key = !record_key_is_zero (&request->key);
    worker_t worker;
    if (find_named (call, &worker) ||
        call_check_sites (call, &(record_strings_t){&worker.site, 1}))
        return -1;
    if (has_key && call->request->role != API_ADMIN)
        return nexus_error_set (&call->error, NEXUS_DENIED,
                                "key: only an admin may say which key a worker has");
    if (has_key)
        return call_ask_view (call, "", vouch_for_key);
    ask_rotation_t command = {.worker = worker.key, .time_ms = context_wall_ms (call->ctx)};
    return call_propose (call, &ask_rotation_record, &command, show_worker);
}

static int compare_names (const void *a, const void *b)
{
    return strcmp (((const worker_t *)a)->name, ((const worker_t *)b)->name);
}

static int show_workers (call_t *call)
{
    rotation_list_t *list = call->output;
    size_t count = 0;
    if (ledger_list_workers (call->txn, &call->arena, &list->workers.items, &count, &call->error))
        return -1;
    for (size_t i = 0; i < count; i++)
        if (rotation_covers (&call->sites, &list->workers.items[i]))
            list->workers.items[list->workers.count++] = list->workers.items[i];
    if (list->workers.count)
        qsort (list->workers.items, list->workers.count, sizeof (worker_t), compare_names);
    return 0;
}

int api_rotate_workers (call_t *call)
{
    ask_rotation_t command = {.sites = call->sites, .time_ms = context_wall_ms (call->ctx)};
    return call_propose (call, &ask_rotation_record, &command, show_workers);
}
