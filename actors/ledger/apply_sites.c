/*  apply_sites - commands that change prices and measurements of sites, and the costs of jobs

    A job's row in "costs" changes only when its claim or its price does. Readers add the time since
    then. So the time of ranks needs no command of its own, and a change of leader loses none of it. */
#include "actors/ledger/apply_sites.h"

#include "actors/ledger/job_rows.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/gpu_range.h"

enum { TRAFFIC_READING_MS = 600000 }; /* so that traffic is charged to the right period */

static site_t get_site (application_t *self, const char *name)
{
    site_t site;
    return *name && application_get (self, LEDGER_SITES, ledger_key_text (name), &site)
               ? site
               : (site_t){.name = name};
}

static void put_site (application_t *self, const site_t *site)
{
    if (site->priced || site->trips.count || site->uplink)
        application_put (self, LEDGER_SITES, ledger_key_text (site->name), &site_record, site);
    else if (application_has (self, LEDGER_SITES, ledger_key_text (site->name)))
        application_erase (self, LEDGER_SITES, ledger_key_text (site->name));
}

static job_cost_t get_cost (application_t *self, const char *job_id)
{
    job_cost_t cost;
    return application_get (self, LEDGER_COSTS, ledger_key_text (job_id), &cost) ? cost
                                                                                 : (job_cost_t){0};
}

/*  ---- the time of ranks -------------------------------------------------------------------- */

/*  Returns the cluster clock, or the command's if that is later. Not every command that carries the
    clock advances it. */
static int64_t find_clock (application_t *self)
{
    int64_t known_ms = application_clock (self, 0), carried_ms = 0;
    for (size_t i = 0; i < self->record->field_count; i++)
        if (strcmp (self->record->fields[i].name, "clock_ms") == 0)
            memcpy (&carried_ms, (const char *)self->command + self->record->fields[i].offset,
                    sizeof (carried_ms));
    return carried_ms > known_ms ? carried_ms : known_ms;
}

/*  Sets per_hour, and priced if a rank is at a site with a price. Lost ranks cost nothing. */
static void price_ranks (application_t *self, const job_state_t *state, job_cost_t *cost)
{
    worker_t worker = {.site = ""};
    double price = 0;
    cost->per_hour = 0;
    for (size_t i = 0; i < state->task_count; i++) {
        const task_t *task = &state->tasks[i];
        if (!task_is_placed (task) || task->lost)
            continue;
        if (!record_key_equal (&worker.key, &task->worker)) {
            if (!application_get (self, LEDGER_WORKERS, ledger_key_node (&task->worker), &worker))
                continue;
            site_t site = get_site (self, worker.site);
            price = site.price_hour;
            cost->priced |= site.priced;
        }
        const resources_t used = task_resources (&state->job.spec, task);
        cost->per_hour += price * site_share (&used, &worker.resources);
    }
}

static void count_claims (const job_state_t *state, job_account_t *account)
{
    size_t ranks = 0;
    account->gpus = 0;
    for (size_t i = 0; i < state->task_count; i++)
        if (task_is_placed (&state->tasks[i]) && !state->tasks[i].lost) {
            account->gpus += task_resources (&state->job.spec, &state->tasks[i]).gpus;
            ranks++;
        }
    account->cores = (double)ranks * state->job.spec.resources.cpu;
}

void application_price_job (application_t *self, const job_state_t *state)
{
    const bool has_prices = application_number (self, ledger_key_text (LEDGER_PRICES));
    const bool has_accounts = application_has_version (self, CLUSTER_VERSION_0_3);
    if (!has_prices && !has_accounts)
        return;
    const job_cost_t before = get_cost (self, state->job.id);
    job_cost_t cost = before;
    if (has_prices)
        price_ranks (self, state, &cost);
    if (has_accounts)
        count_claims (state, &cost.account);
    if (record_equal (&job_cost_record, &cost, &before))
        return;
    int64_t clock_ms = find_clock (self);
    cost.ranks = job_cost_of_ranks (&before, clock_ms);
    cost.clock_ms = clock_ms > before.clock_ms ? clock_ms : before.clock_ms;
    account_reading_t room[ACCOUNT_READINGS_MAX + 1];
    if (has_accounts) {
        int64_t time_ms = application_time (self);
        if (!time_ms && !before.account.readings.count) /* a command may carry none */
            time_ms = state->job.started_ms + (clock_ms - state->job.started_clock_ms);
        cost.account = before.account; /* until now, the former claims count */
        account_add_reading (&cost.account, time_ms, clock_ms, cost.ranks + cost.traffic, room);
        count_claims (state, &cost.account);
    }
    application_put (self, LEDGER_COSTS, ledger_key_text (state->job.id), &job_cost_record, &cost);
}

typedef struct {
    char id[64];
    bool found;
} next_job_t;

static bool take_next_job (void *context, slice_t key, slice_t value)
{
    next_job_t *next = context;
    (void)value;
    if (key.size >= sizeof (next->id) ||
        (key.size == strlen (next->id) && memcmp (key.data, next->id, key.size) == 0))
        return true;
    memcpy (next->id, key.data, key.size);
    next->id[key.size] = 0;
    next->found = true;
    return false;
}

static void price_active_jobs (application_t *self)
{
    for (next_job_t next = {.found = true}; next.found && !self->fatal;) {
        const ledger_key_t after = ledger_key_text (next.id);
        job_state_t state;
        next.found = false;
        tables_each (self->txn, LEDGER_ACTIVE, (slice_t){NULL, 0}, ledger_slice (&after),
                     take_next_job, &next);
        if (next.found && ledger_has_rows (self->txn, next.id) &&
            application_load (self, next.id, &state))
            application_price_job (self, &state);
    }
}

/*  ---- commands ------------------------------------------------------------------------------ */

int apply_set_site (application_t *self, const void *body)
{
    const set_site_t *command = body;
    if (command->add && site_name_check (command->name, "name", self->error))
        return -1;
    if (!command->add && site_check_known (self->txn, command->name, self->error)) {
        self->fatal |= self->error->code != NEXUS_NOT_FOUND;
        return -1;
    }
    site_t site = get_site (self, command->name);
    if (command->clear)
        site.price_hour = site.price_gb = 0;
    if (!command->clear && command->price_hour >= 0)
        site.price_hour = command->price_hour;
    if (!command->clear && command->price_gb >= 0)
        site.price_gb = command->price_gb;
    site.priced = !command->clear;
    put_site (self, &site);
    const char *message = site.priced ? arena_printf (&self->arena,
                                                      "a worker costs %g an hour, and a GB that "
                                                      "leaves the site %g",
                                                      site.price_hour, site.price_gb)
                                      : "the site has no price any more";
    application_add_event (self, EVENT_SITE, command->name, -1, "priced", message);
    application_put_number (self, ledger_key_text (LEDGER_PRICES), 1);
    application_clock (self, command->clock_ms);
    price_active_jobs (self);
    return 0;
}

static void put_path (application_t *self, const site_path_t *path)
{
    const ledger_key_t key = site_path_key (path->from, path->to);
    bool known = application_has (self, LEDGER_SITE_PATHS, key);
    if (site_path_is_empty (path)) {
        if (known)
            application_erase (self, LEDGER_SITE_PATHS, key);
    } else if (known || tables_count (self->txn, LEDGER_SITE_PATHS) < SITE_PATHS_MAX)
        application_put (self, LEDGER_SITE_PATHS, key, &site_path_record, path);
}

int apply_measure_sites (application_t *self, const void *body)
{
    const measure_sites_t *command = body;
    for (size_t i = 0; i < command->sites.count; i++) {
        const site_t *measured = &command->sites.items[i];
        if (!*measured->name)
            continue;
        site_t site = get_site (self, measured->name);
        site.trips = measured->trips;
        put_site (self, &site);
    }
    for (size_t i = 0; i < command->paths.count; i++)
        put_path (self, &command->paths.items[i]);
    for (size_t i = 0; i < command->links.count; i++) {
        const site_t *measured = &command->links.items[i];
        if (!*measured->name)
            continue;
        site_t site = get_site (self, measured->name);
        site.uplink = measured->uplink;
        site.downlink = measured->downlink;
        put_site (self, &site);
    }
    return 0;
}

int apply_charge_traffic (application_t *self, const void *body)
{
    const charge_traffic_t *command = body;
    for (size_t i = 0; i < command->charges.count; i++) {
        const traffic_charge_t *charge = &command->charges.items[i];
        const ledger_key_t key = ledger_key_text (charge->job_id);
        if (!key.size || !application_has (self, LEDGER_JOBS, key))
            continue;
        const site_t site = get_site (self, charge->site);
        job_cost_t cost = get_cost (self, charge->job_id);
        double price = site.price_gb * ((double)charge->bytes / 1e9);
        cost.traffic += price;
        cost.bytes += charge->bytes;
        cost.priced |= site.priced;
        account_reading_t room[ACCOUNT_READINGS_MAX + 1];
        const int64_t clock_ms = find_clock (self);
        if (price > 0 && cost.account.cores > 0 &&
            clock_ms - cost.account.clock_ms >= TRAFFIC_READING_MS)
            account_add_reading (&cost.account, 0, clock_ms,
                                 job_cost_of_ranks (&cost, clock_ms) + cost.traffic, room);
        application_put (self, LEDGER_COSTS, key, &job_cost_record, &cost);
    }
    return 0;
}
