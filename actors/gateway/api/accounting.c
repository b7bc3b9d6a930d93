/*  accounting - the operation that sums the hours and the cost of a period for each user

    The ledger keeps the record and the cost of each job, also after a purge. */
#include "actors/gateway/api/accounting.h"

#include "actors/protocol/tables/site.h"
#include "actors/protocol/tables/user.h"

typedef struct {
    call_t *call;
    int64_t since_ms, until_ms, now_ms;
    ARRAY (user_account_t) users; /* by name */
    arena_t scratch;              /* for one job */
    bool failed;
} summing_t;

/*  Adds the time of a job before its first reading: older releases noted none. */
static bool add_estimate (const summing_t *self, const job_t *job, const job_account_t *account,
                          double cost, account_totals_t *sum)
{
    account_reading_t ends[] = {{.time_ms = job->started_ms},
                                {job->ended_ms ? job->ended_ms : self->now_ms, {.cost = cost}}};
    if (account->readings.count)
        ends[1] = account->readings.items[0];
    if (ends[1].time_ms <= job->started_ms)
        return false;
    const double rank_hours =
        (double)job->spec.gang.min * ((double)ends[1].time_ms - (double)job->started_ms) / 3600000;
    ends[1].totals.core_hours = rank_hours * job->spec.resources.cpu;
    ends[1].totals.gpu_hours = rank_hours * (double)job->spec.resources.gpus;
    return account_sum (&(job_account_t){.readings = {ends, 2}}, self->since_ms, self->until_ms,
                        sum);
}

static void add_job (summing_t *self, const job_t *job, const job_cost_t *row)
{
    const char *name = user_name (job->owner);
    size_t at = 0;
    while (at < self->users.count && strcmp (self->users.items[at].name, name) < 0)
        at++;
    const bool is_known = at < self->users.count && !strcmp (self->users.items[at].name, name);
    user_account_t user = is_known ? self->users.items[at] : (user_account_t){0};

    account_reading_t room[ACCOUNT_READINGS_MAX + 1];
    job_account_t account = row->account;
    const double cost = job_cost_of_ranks (row, self->call->clock_ms) + row->traffic;
    const bool is_estimated = add_estimate (self, job, &account, cost, &user.totals);
    /*  Traffic that was charged after the last rank had ended belongs to the time of that end. */
    if (account.readings.count && account.cores <= 0 && !account.gpus)
        account.readings.items[account.readings.count - 1].totals.cost = cost;
    else if (account.readings.count)
        account_add_reading (&account, self->now_ms, self->call->clock_ms, cost, room);
    if (!account_sum (&account, self->since_ms, self->until_ms, &user.totals) && !is_estimated)
        return;

    user.jobs++;
    user.estimated_jobs += is_estimated;
    if (is_known) {
        self->users.items[at] = user;
        return;
    }
    user.name = arena_strdup (&self->call->arena, name);
    if (user.name)
        *array_insert (&self->users, at) = user;
}

static bool visit_job (void *context, slice_t key, slice_t value)
{
    summing_t *self = context;
    nexus_error_t *error = &self->call->error;
    job_t job;
    job_cost_t cost = {0};
    (void)key;
    self->failed =
        record_decode (&job_record, value.data, value.size, &self->scratch, &job, error) ||
        ledger_get (self->call->txn, LEDGER_COSTS, ledger_key_text (job.id), &self->scratch, &cost,
                    error) < 0;
    if (!self->failed && job.started_ms)
        add_job (self, &job, &cost);
    arena_reset (&self->scratch);
    return !self->failed;
}

int api_get_accounting (call_t *call)
{
    const accounting_query_t *query = call->input;
    const int64_t now_ms = context_wall_ms (call->ctx);
    const bool is_past = query->until_ms && query->until_ms < now_ms;
    summing_t self = {.call = call,
                      .since_ms = query->since_ms,
                      .until_ms = is_past ? query->until_ms : now_ms,
                      .now_ms = now_ms};
    if (self.since_ms >= self.until_ms)
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "the period is empty: since must be before %s",
                                is_past ? "until" : "now");
    arena_init (&self.scratch, 0, NULL, 0);
    tables_each (call->txn, LEDGER_JOBS, (slice_t){NULL, 0}, (slice_t){NULL, 0}, visit_job, &self);
    const accounting_t out = {self.since_ms, self.until_ms, {self.users.items, self.users.count}};
    if (!self.failed &&
        (call->arena.failed || record_clone (&accounting_record, &out, &call->arena, call->output)))
        self.failed =
            nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the users do not fit into memory");
    array_free (&self.users);
    return self.failed ? -1 : 0;
}
