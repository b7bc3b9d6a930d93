/*  users - the operations that list users and set their shares and quotas */
#include "actors/gateway/api/users.h"

#include "runtime/array.h"

#include <math.h>
#include <string.h>

typedef struct {
    user_info_t info;
    user_amount_t used;
} row_t;

typedef struct {
    call_t *call;
    ARRAY (row_t) rows; /* by name */
} listing_t;

/*  ---- free resources -------------------------------------------------------------------- */

int api_find_free (call_t *call, const worker_t *worker, site_resources_t *ret_free)
{
    const resources_t *offered = &worker->resources;
    resources_t claimed = *offered;
    if (worker->state == WORKER_ACTIVE &&
        ledger_sum_claims (call->txn, &worker->key, &claimed, &call->error))
        return -1;
    *ret_free = (site_resources_t){
        .cpu = fmax (round ((offered->cpu - claimed.cpu) * 1e6) / 1e6, 0),
        .memory = offered->memory > claimed.memory ? offered->memory - claimed.memory : 0,
        .gpus = offered->gpus > claimed.gpus ? offered->gpus - claimed.gpus : 0};
    return 0;
}

int api_add_resources (call_t *call, const worker_t *worker, site_resources_t *offered,
                       site_resources_t *free)
{
    site_resources_t its;
    if (worker->state != WORKER_ACTIVE)
        return 0;
    if (api_find_free (call, worker, &its))
        return -1;
    offered->cpu += worker->resources.cpu;
    offered->memory += worker->resources.memory;
    offered->gpus += worker->resources.gpus;
    free->cpu += its.cpu;
    free->memory += its.memory;
    free->gpus += its.gpus;
    return 0;
}

/*  ---- list ------------------------------------------------------------------------------ */

static row_t *upsert_row (listing_t *self, const char *name)
{
    size_t low = 0;
    for (size_t high = self->rows.count; low < high;) {
        const size_t middle = (low + high) / 2;
        const int order = strcmp (self->rows.items[middle].info.name, name);
        if (order == 0)
            return &self->rows.items[middle];
        low = order < 0 ? middle + 1 : low;
        high = order < 0 ? high : middle;
    }
    const char *copy = arena_strdup (&self->call->arena, name);
    (void)array_add (&self->rows);
    row_t *row = &self->rows.items[low];
    memmove (row + 1, row, (self->rows.count - 1 - low) * sizeof (*row));
    *row = (row_t){.info.name = copy ? copy : ""};
    return row;
}

static void add_job (void *context, const job_t *job, size_t ranks, uint64_t extra_gpus)
{
    row_t *row = upsert_row (context, user_name (job->owner));
    row->info.queued += job->phase == JOB_QUEUED;
    row->info.running += job->phase != JOB_QUEUED;
    user_amount_add (&row->used, &job->spec.resources, (int64_t)ranks);
    row->used.gpus += (double)extra_gpus;
}

static void add_settings (listing_t *self, const user_t *user)
{
    static const char *const names[] = {"share", "cpu", "memory", "gpus", "max_priority"};
    const user_limits_t *limits = &user->limits;
    const bool is_set[] = {user_is_set (limits->share), user_is_set (limits->cpu),
                           limits->memory != USER_UNSET, limits->gpus != USER_UNSET,
                           limits->max_priority != USER_PRIORITY_UNSET};
    record_strings_t *own = &upsert_row (self, user->name)->info.own;
    own->items = arena_alloc (&self->call->arena, sizeof (names));
    for (size_t i = 0; own->items && i < sizeof (names) / sizeof (names[0]); i++)
        if (is_set[i])
            own->items[own->count++] = names[i];
}

static int sum_workers (call_t *call, user_amount_t *total)
{
    worker_t *workers;
    size_t count;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    for (size_t i = 0; i < count; i++)
        user_amount_add (total, &workers[i].resources, workers[i].state == WORKER_ACTIVE);
    return 0;
}

static int fill_list (listing_t *self, user_list_t *list)
{
    call_t *call = self->call;
    user_amount_t total = {0};
    void *users;
    size_t count;
    if (ledger_list (call->txn, LEDGER_USERS, NULL, NULL, 0, &call->arena, &users, &count,
                     &call->error) ||
        user_visit_jobs (call->txn, add_job, self, &call->error) || sum_workers (call, &total))
        return -1;
    for (size_t i = 0; i < count; i++)
        add_settings (self, (const user_t *)users + i);
    list->users.items = arena_alloc (&call->arena, self->rows.count * sizeof (user_info_t));
    if (call->arena.failed)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the users do not fit into memory");
    for (row_t *row = self->rows.items; row < self->rows.items + self->rows.count; row++) {
        if (user_read_limits (call->txn, row->info.name, &row->info.limits, &call->error))
            return -1;
        row->info.used = (site_resources_t){.cpu = row->used.microcores / 1e6,
                                            .memory = (uint64_t)row->used.memory,
                                            .gpus = (uint64_t)row->used.gpus};
        row->info.dominant_share = user_dominant_share (&row->used, &total);
        list->users.items[list->users.count++] = row->info;
    }
    return 0;
}

/*  The list has this user, even if it has neither settings nor jobs. */
static int list_users (call_t *call, const char *name, user_list_t *list)
{
    listing_t self = {.call = call};
    (void)upsert_row (&self, name);
    const int rc = fill_list (&self, list);
    array_free (&self.rows);
    return rc;
}

int api_list_users (call_t *call)
{
    return list_users (call, USER_DEFAULT, call->output);
}

/*  ---- set ------------------------------------------------------------------------------- */

static int show_user (call_t *call)
{
    const char *name = ((const user_request_t *)call->input)->name;
    user_list_t list = {.users.count = 0};
    if (list_users (call, name, &list))
        return -1;
    for (size_t i = 0; i < list.users.count; i++)
        if (strcmp (list.users.items[i].name, name) == 0)
            *(user_info_t *)call->output = list.users.items[i];
    return 0;
}

/*  A quota for a misspelt name would limit nobody. */
static int check_name (call_t *call, const char *name)
{
    if (api_token_name_valid (name)) {
        const ledger_key_t key = ledger_key_text (name);
        if (strcmp (name, USER_DEFAULT) == 0 || strcmp (name, call->request->user) == 0 ||
            tables_get (call->txn, LEDGER_API_TOKENS, ledger_slice (&key), NULL) ||
            tables_get (call->txn, LEDGER_USERS, ledger_slice (&key), NULL))
            return 0;
    }
    return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                            "there is no user \"%.63s\": give the name of a token (nexus token "
                            "list), or default for all users",
                            name);
}

int api_set_user (call_t *call)
{
    const user_request_t *request = call->input;
    const set_user_t command = {.name = request->name,
                                .limits = {request->share, request->cpu, request->memory,
                                           request->gpus, request->max_priority},
                                .clear = request->clear};
    if (user_limits_check (&command.limits, &call->error))
        return -1;
    if (!request->clear && record_equal (&user_limits_record, &command.limits, &user_limits_unset))
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "give share, cpu, memory, gpus or max_priority; or clear");
    if (check_name (call, request->name))
        return -1;
    return call_propose (call, &set_user_record, &command, show_user);
}

