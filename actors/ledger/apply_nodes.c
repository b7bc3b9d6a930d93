/*  apply_nodes - commands that change workers and join tokens, and note the need for workers */
#include "actors/ledger/apply_roots.h"
#include "actors/ledger/commands.h"
#include "actors/ledger/job_rules.h"
#include "actors/ledger/phases.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/messages/departure.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/job_phase.h"
#include "actors/protocol/messages/scaling.h"

#include <inttypes.h>
#include <string.h>

enum {
    DAY_MS = 86400000,
    DRAIN_RETRY_MS = 30000, /* after a deadline at which a training would have been lost */
    FINISHING_MS = 300000 /* that a lost worker has to return with the outputs of a rank */
};

/*  ---- the jobs of a worker ------------------------------------------------------- */

typedef struct {
    worker_t *items;
    size_t count;
} workers_t;

/*  Returns true if no other aggregator has this part of the parameters. */
static bool is_last_copy (const job_state_t *state, const shard_t *shard)
{
    size_t other = job_other_copy (&state->job.spec.aggregation, state->shard_count, shard->index);
    return shard->phase == SHARD_READY &&
           (other == state->shard_count || state->shards[other].phase != SHARD_READY ||
            state->shards[other].lost);
}

/*  Returns true if another one of these workers can get a copy of the shard. */
static bool can_be_copied (application_t *self, const job_state_t *state, const shard_t *shard,
                           const workers_t *workers)
{
    const job_spec_t *spec = &state->job.spec;
    if (job_other_copy (&spec->aggregation, state->shard_count, shard->index) == state->shard_count)
        return false;
    for (size_t i = 0; i < workers->count; i++) {
        const worker_t *worker = &workers->items[i];
        if (worker->state == WORKER_ACTIVE && !record_key_equal (&worker->key, &shard->worker) &&
            worker_can_host (worker, spec) && job_matches (spec, worker->site, &spec->resources) &&
            application_admits (self, worker, &state->job))
            return true;
    }
    return false;
}

/*  Returns true if a rank on a drained worker must first stop there, because the checkpoint that it
    saves at its end is copied, or because it sends its work to an elastic job. A preempted rank keeps
    its grace: it may be saving its first checkpoint. */
static bool stops_first (const job_t *job, const task_t *task, const workers_t *others)
{
    return others->count && task->phase == TASK_RUNNING &&
           (job->spec.gang.elastic || job_is_preempted (job) ||
            !record_key_is_zero (&task->checkpoint.bundle));
}

/*  Takes its ranks and aggregators from a worker. An aggregator with the last copy of a part stays
    until it has been copied to one of the other workers. With finishes, a rank stays that only has to
    send its outputs. */
static void displace_job (application_t *self, const char *job_id, const record_key_t *worker,
                          const workers_t *others, bool finishes, const char *why, int64_t time_ms)
{
    job_state_t state;
    if (!application_load (self, job_id, &state))
        return;
    bool stopping = state.job.phase == JOB_STOPPING;
    application_forgive (self, &state, worker);
    for (size_t i = 0; i < state.task_count; i++) {
        task_t *task = &state.tasks[i];
        if (!task_is_placed (task) || memcmp (&task->worker, worker, sizeof (*worker)))
            continue;
        if (finishes && task->finishing && !stopping) {
            task->lost = false;
            task->not_before_ms = 0;
            application_put_task (self, task);
            continue;
        }
        if (!stopping)
            application_restart_together (self, &state, 0);
        task->leaving = !stopping && stops_first (&state.job, task, others);
        if (!task->leaving)
            application_end_run (self, &state, task, stopping ? TASK_STOPPED : TASK_WAITING, why);
        task->reason = why;
        application_put_task (self, task);
    }
    for (size_t i = 0; i < state.shard_count; i++) {
        shard_t *shard = &state.shards[i];
        if (!record_key_equal (&shard->worker, worker))
            continue;
        shard->leaving =
            !stopping && is_last_copy (&state, shard) && can_be_copied (self, &state, shard, others);
        if (shard->leaving)
            application_put_shard (self, shard);
        else
            application_free_shard (self, shard);
    }
    state.job.epoch++;
    const bool restarts = job_is_resizable (&state.job.spec) &&
                          !job_may_start (&state.job, state.tasks, state.task_count);
    if (!stopping && (restarts || job_count_waiting (&state)))
        application_explain (self, &state.job, "WorkerGone", why);
    application_update_phase (self, &state, time_ms);
}

/*  Marks what a worker runs when the worker is lost or returns, or its drain ends. It may still run
    there, so it keeps its worker and needs no restart. Only a job that is being stopped does not
    wait for a lost worker. */
static void mark_job (application_t *self, const char *job_id, const worker_t *worker,
                      const char *why, int64_t time_ms)
{
    job_state_t state;
    bool lost = worker->state == WORKER_LOST;
    if (!application_load (self, job_id, &state))
        return;
    if (lost && state.job.phase == JOB_STOPPING) {
        displace_job (self, job_id, &worker->key, &(workers_t){NULL, 0}, false, why, time_ms);
        return;
    }
    if (lost)
        application_forgive (self, &state, &worker->key);
    bool has_outputs = false, finishes = false;
    for (size_t i = 0; i < state.task_count; i++) {
        task_t *task = &state.tasks[i];
        if (!task_is_placed (task) || memcmp (&task->worker, &worker->key, sizeof (worker->key)))
            continue;
        bool is_news = task->lost != lost && !task->leaving && job_is_elastic (&state.job);
        if (lost && task->leaving)
            application_end_run (self, &state, task, TASK_WAITING, why);
        else
            task->lost = lost;
        if (is_news)
            application_note_member (self, &state, task, lost ? "lost" : "returned",
                                     lost ? why : "");
        has_outputs |= task_awaits_outputs (&state.job, task);
        finishes |= task->finishing;
        if (task->finishing)
            task->not_before_ms = lost ? application_clock (self, 0) + FINISHING_MS : 0;
        task->leaving &= worker->drain || worker->protection.paused || *task->yields_to;
        task->reason = lost ? why : "";
        application_put_task (self, task);
    }
    for (size_t i = 0; i < state.shard_count; i++) {
        shard_t *shard = &state.shards[i];
        if (memcmp (&shard->worker, &worker->key, sizeof (worker->key)))
            continue;
        shard->lost = lost;
        shard->leaving &= worker->drain || worker->protection.paused;
        application_put_shard (self, shard);
    }
    if (lost && job_count_waiting (&state))
        application_explain (
            self, &state.job, "WorkerLost",
            arena_printf (
                &self->arena, "%s; %s", why,
                has_outputs ? "a rank there has succeeded, and the job waits for its outputs; "
                              "nexus job stop gives them up"
                : finishes && state.job.spec.restart.replace_lost
                    ? "a rank there has succeeded, and the job waits five minutes for its outputs; "
                      "then the rank runs again"
                : state.job.spec.restart.replace_lost
                    ? "its ranks and aggregators of this job continue if it returns, and restart "
                      "on other workers when resources are free"
                    : "its ranks and aggregators of this job wait for it (restart.replace_lost is "
                      "false)"));
    application_update_phase (self, &state, time_ms);
}

/*  Lets a preempted job give up aggregators on workers that are drained (sharing.c). */
static void release_job (application_t *self, const char *job_id, int64_t time_ms)
{
    job_state_t state;
    if (application_load (self, job_id, &state) && job_is_preempted (&state.job))
        application_update_phase (self, &state, time_ms);
}

typedef enum {
    DISPLACE,         /* what it ran waits for another worker */
    DISPLACE_RUNNING, /* ... but it may finish sending outputs */
    MARK,             /* the worker is lost or has returned, or its drain has ended */
    RELEASE           /* its drain lets jobs finish, or its copies of aggregators count again */
} change_t;

static void change_jobs (application_t *self, const worker_t *worker, change_t change,
                         const workers_t *others, const char *why, int64_t time_ms)
{
    worker_t kept = *worker; /* its texts are in the command's arena, or constant */
    why = application_clip (self, arena_printf (&self->arena, "worker %s: %s", worker->name, why),
                            200);
    kept.name = arena_strdup (&self->arena, worker->name);
    const placed_jobs_t placed = application_list_jobs (self, &kept.key, &self->arena);
    for (size_t i = 0; i < placed.count; i++)
        if (change == RELEASE)
            release_job (self, placed.jobs[i], time_ms);
        else if (change != MARK)
            displace_job (self, placed.jobs[i], &kept.key, others,
                          change == DISPLACE_RUNNING, why, time_ms);
        else
            mark_job (self, placed.jobs[i], &kept, why, time_ms);
}

/*  ---- trainings that would be lost ------------------------------------------------ */

/*  Lists the workers that can take over from a worker that is being drained: none if it is silent,
    because then nothing can be copied from it. */
static int list_others (application_t *self, const worker_t *drained, workers_t *ret_others)
{
    *ret_others = (workers_t){NULL, 0};
    if (!worker_is_silent (drained) &&
        ledger_list_workers (self->txn, &self->arena, &ret_others->items, &ret_others->count,
                             self->error)) {
        self->fatal = true;
        return -1;
    }
    return 0;
}

/*  Returns true if the job would lose its parameters with this worker. Each running rank has all
    parameters, and each aggregator has its part of them and of the optimizer's state. New
    aggregators get them from another copy or from the ranks, new ranks from the aggregators. So
    they are lost if no rank runs elsewhere and the last copy of a part is on this worker and cannot
    be copied to one of the others. */
static bool loses_training (application_t *self, const job_state_t *state,
                            const record_key_t *worker, const workers_t *others)
{
    bool begun = state->job.preemptions > 0, lost = false;
    for (size_t i = 0; i < state->task_count; i++) {
        const task_t *task = &state->tasks[i];
        if (task->phase == TASK_RUNNING && memcmp (&task->worker, worker, sizeof (*worker)) != 0)
            return false;
        begun |= task->phase == TASK_RUNNING || task->attempt;
    }
    for (size_t i = 0; i < state->shard_count; i++)
        lost |= record_key_equal (&state->shards[i].worker, worker) &&
                is_last_copy (state, &state->shards[i]) &&
                !can_be_copied (self, state, &state->shards[i], others);
    return begun && lost && state->job.phase != JOB_STOPPING;
}

/*  Rejects a change that would lose a training. Reads *worker again, because loading jobs frees its
    memory. A silent worker is checked, too, because its ranks may still run. */
static int check_trainings (application_t *self, worker_t *worker, const workers_t *others,
                            const char *verb)
{
    job_state_t state;
    record_key_t key = worker->key;
    const char *name = arena_strdup (&self->arena, worker->name);
    const placed_jobs_t placed = application_list_jobs (self, &key, &self->arena);
    for (size_t i = 0; i < placed.count; i++)
        if (application_load (self, placed.jobs[i], &state) &&
            loses_training (self, &state, &key, others))
            return nexus_error_set (
                self->error, NEXUS_CONFLICT,
                "worker %s has all running ranks of job %s and the only copy of its parameters: if "
                "you %s the worker, the training starts again from the beginning or its last "
                "checkpoint; stop the job first, or use --force",
                name, placed.jobs[i], verb);
    return application_get (self, LEDGER_WORKERS, ledger_key_node (&key), worker) ? 0 : -1;
}

/*  ---- workers ---------------------------------------------------------------------- */

/*  Checks that a worker may have this key and this name. */
static int check_identity (application_t *self, const add_worker_t *command, bool *ret_known)
{
    const worker_t *worker = &command->worker;
    worker_t other;
    slice_t holder;
    ledger_key_t key = ledger_key_node (&worker->key);
    if (!worker_name_check (worker->name))
        return nexus_error_set (self->error, NEXUS_INVALID,
                                "name: expected letters, digits, '.', '_' and '-'; found \"%s\"",
                                worker->name);
    /*  A request may contain any public key: it must not take another node's role away. */
    if (record_key_is_zero (&worker->key) || application_has (self, LEDGER_MASTERS, key) ||
        application_has (self, LEDGER_TOKENS, key) || application_has (self, LEDGER_PLUGINS, key) ||
        application_is_credential (self, &worker->key))
        return nexus_error_set (self->error, NEXUS_DENIED, "this key can't be a worker's");
    removed_workers_t removed;
    if (ledger_get_removed (self->txn, &self->scratch, &removed, self->error)) {
        self->fatal = true;
        return -1;
    }
    for (size_t i = 0; i < removed.workers.count; i++)
        if (!memcmp (&removed.workers.items[i].key, &worker->key, sizeof (worker->key)))
            return nexus_error_set (self->error, NEXUS_DENIED,
                                    "this key was worker \"%s\", which was removed: to join again "
                                    "the worker needs an empty directory",
                                    removed.workers.items[i].name);
    if (tables_get (self->txn, LEDGER_NAMES, SLICE (worker->name), &holder) &&
        (holder.size != 32 || (memcmp (holder.data, worker->key.bytes, 32) &&
                               memcmp (holder.data, command->replaces.bytes, 32))))
        return nexus_error_set (self->error, NEXUS_EXISTS,
                                "there is a worker \"%s\" with another key: choose another name, "
                                "or remove it first",
                                worker->name);
    *ret_known = application_get (self, LEDGER_WORKERS, key, &other);
    if (*ret_known && (strcmp (other.name, worker->name) || strcmp (other.site, worker->site)))
        return nexus_error_set (self->error, NEXUS_EXISTS,
                                "this key belongs to worker \"%s\" of site \"%s\" already: remove "
                                "that one first",
                                other.name, other.site);
    return self->fatal ? -1 : 0;
}

/*  Returns why a job keeps a silent worker from being replaced, or NULL. The ranks of other jobs would
    move to a new worker of any name. */
static const char *find_waiting_job (application_t *self, const record_key_t *key, bool is_lost)
{
    job_state_t state;
    const placed_jobs_t placed = application_list_jobs (self, key, &self->arena);
    for (size_t i = 0; i < placed.count && application_load (self, placed.jobs[i], &state); i++) {
        bool waits = !state.job.spec.restart.replace_lost;
        for (size_t k = 0; k < state.task_count; k++)
            waits |= record_key_equal (&state.tasks[k].worker, key) && state.tasks[k].finishing;
        if (!is_lost)
            return arena_printf (&self->arena,
                                 "it is unreachable, so it may still run job %s. It is lost after "
                                 "unreachable_timeout of the masters",
                                 state.job.id);
        if (waits)
            return arena_printf (&self->arena, "job %s waits for its return", state.job.id);
    }
    return NULL;
}

/*  Returns why the bearer of the token may not take the name of this worker, or NULL. A join token
    proves nothing about a machine. So its bearer gets only a name that nothing depends on. */
static const char *find_obstacle (application_t *self, const add_worker_t *command,
                                  const worker_t *former)
{
    const char *entries = arena_printf (&self->arena, "workers/%s/", former->name);
    join_token_entry_t token;
    if (!worker_is_silent (former))
        return "it is running";
    if (application_get (self, LEDGER_TOKENS, ledger_key_node (&command->token), &token) &&
        *token.site && strcmp (token.site, former->site) != 0)
        return "the join token is not for its site";
    if (entries && tables_has_prefix (self->txn, LEDGER_KV, SLICE (entries)))
        return arena_printf (
            &self->arena, "the new one would get its entries of the key-value store, %s", entries);
    return find_waiting_job (self, &command->replaces, former->state == WORKER_LOST);
}

/*  Returns 1 if the command replaces a worker, 0 if the name is free, or -1. */
static int check_replacement (application_t *self, const add_worker_t *command)
{
    worker_t former;
    if (!application_get (self, LEDGER_WORKERS, ledger_key_node (&command->replaces), &former) ||
        strcmp (former.name, command->worker.name) != 0)
        return self->fatal ? -1 : 0;
    const char *why = find_obstacle (self, command, &former);
    if (self->fatal)
        return -1;
    return why ? worker_refuse_name (command->worker.name, why, self->error) : 1;
}

static int spend_token (application_t *self, const add_worker_t *command, bool *ret_is_guest)
{
    join_token_entry_t token;
    if (!application_get (self, LEDGER_TOKENS, ledger_key_node (&command->token), &token))
        return self->fatal ? -1
                           : nexus_error_set (self->error, NEXUS_DENIED,
                                              "the join token is not known: ask for another one");
    if (!token.uses)
        return nexus_error_set (self->error, NEXUS_DENIED,
                                "the join token is used up: ask for another one");
    if (token.not_after_clock_ms && token.not_after_clock_ms < application_clock (self, 0))
        return nexus_error_set (self->error, NEXUS_DENIED,
                                "the join token has expired; ask for another one");
    if (*token.site && strcmp (token.site, command->worker.site))
        return nexus_error_set (self->error, NEXUS_DENIED, "the join token is for site \"%s\"",
                                token.site);
    if (*token.name && strcmp (token.name, command->worker.name))
        return nexus_error_set (self->error, NEXUS_DENIED,
                                "the join token is for the worker \"%s\": give --name %s", token.name,
                                token.name);
    *ret_is_guest = token.guest;
    /*  A token without uses stays until it expires: the new worker is still connected with it and
        waits for the answer, and the next one gets a reason. */
    token.uses--;
    application_put (self, LEDGER_TOKENS, ledger_key_node (&token.key), &join_token_entry_record,
                     &token);
    return 0;
}

static void note_worker (application_t *self, const worker_t *worker, const char *state)
{
    application_add_event (
        self, EVENT_WORKER, worker->name, -1,
        state ? state : record_choice_name (&worker_state_choices, worker->state), worker->reason);
}

/*  Keeps the key of a removed worker. It may connect again much later, and then learns that it was
    removed. Only the newest REMOVED_WORKERS_MAX keys are kept. */
static void remember_removed (application_t *self, const worker_t *worker)
{
    removed_workers_t removed;
    if (ledger_get_removed (self->txn, &self->arena, &removed, self->error)) {
        self->fatal = true;
        return;
    }
    size_t count = removed.workers.count;
    size_t keep = count < REMOVED_WORKERS_MAX ? count : REMOVED_WORKERS_MAX - 1;
    removed_worker_t *items = arena_alloc (&self->arena, (keep + 1) * sizeof (*items));
    if (!items)
        return;
    if (keep)
        memcpy (items, removed.workers.items + count - keep, keep * sizeof (*items));
    items[keep] = (removed_worker_t){.key = worker->key,
                                     .name = worker->name,
                                     .credential = worker->credential,
                                     .next_credential = worker->next_credential,
                                     .took_name = worker->took_name};
    removed.workers.items = items;
    removed.workers.count = keep + 1;
    application_put (self, LEDGER_META, ledger_key_text (LEDGER_REMOVED), &removed_workers_record,
                     &removed);
}

/*  Removes a worker, and moves its work. The event gets reason, and the runs of its ranks get ending. */
static void remove_worker (application_t *self, worker_t *worker, const char *reason,
                           const char *ending, int64_t time_ms)
{
    application_erase (self, LEDGER_WORKERS, ledger_key_node (&worker->key));
    application_erase (self, LEDGER_NAMES, ledger_key_text (worker->name));
    remember_removed (self, worker);
    worker->reason = reason;
    note_worker (self, worker, "removed");
    change_jobs (self, worker, DISPLACE, &(workers_t){NULL, 0}, ending, time_ms);
}

static void audit_join (application_t *self, const add_worker_t *command, bool replaces)
{
    char token[65];
    for (size_t i = 0; i < 32; i++)
        snprintf (token + 2 * i, 3, "%02x", command->token.bytes[i]);
    audit_entry_t entry = {.time_ms = command->time_ms,
                           .user = "",
                           .role = "joiner",
                           .address = "",
                           .operation = "joinWorker",
                           .target = command->worker.name,
                           .result = "done",
                           .text = arena_printf (&self->arena, "with the join token %s%s", token,
                                                 replaces ? ", in place of a silent worker" : ""),
                           .count = 1};
    application_add_audit (self, &entry);
}

/*  Else a machine could take a name as an ephemeral worker, leave, and join again as a trusted one. */
static bool was_name_taken (application_t *self, const char *name)
{
    removed_workers_t removed = {.workers.count = 0};
    self->fatal |= ledger_get_removed (self->txn, &self->scratch, &removed, self->error) != 0;
    for (size_t i = removed.workers.count; i-- > 0;)
        if (strcmp (removed.workers.items[i].name, name) == 0)
            return removed.workers.items[i].took_name;
    return false;
}

int apply_add_worker (application_t *self, const void *body)
{
    const add_worker_t *command = body;
    worker_t worker = command->worker, former;
    bool known = false;
    if (check_identity (self, command, &known))
        return -1;
    if (known)
        return 0; /* a repeated request: the first answer was lost */
    const int replaces = check_replacement (self, command);
    if (replaces < 0)
        return -1;
    if (!replaces && command->workers_max &&
        tables_count (self->txn, LEDGER_WORKERS) >= command->workers_max)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                                "the cluster has as many workers as it may have (%" PRIu64
                                "): remove one, or increase max_workers in the configuration of "
                                "the masters",
                                command->workers_max);
    if (spend_token (self, command, &worker.guest))
        return -1;
    if (replaces &&
        application_get (self, LEDGER_WORKERS, ledger_key_node (&command->replaces), &former)) {
        worker.drain = former.drain; /* an empty directory does not repair a machine */
        remove_worker (self, &former, "a new worker has taken its name", "replaced",
                       command->time_ms);
    }
    if (application_has_version (self, CLUSTER_VERSION_0_3)) {
        worker.first_job = application_number (self, ledger_key_text (LEDGER_JOB_COUNT)) + 1;
        worker.took_name = replaces || was_name_taken (self, worker.name);
    }
    application_put (self, LEDGER_WORKERS, ledger_key_node (&worker.key), &worker_record, &worker);
    application_put_bytes (self, LEDGER_NAMES, ledger_key_text (worker.name),
                           (slice_t){worker.key.bytes, 32});
    note_worker (self, &worker, "joined");
    audit_join (self, command, replaces);
    return 0;
}

static int no_worker (application_t *self, const char *name)
{
    return self->fatal ? -1
                       : nexus_error_set (self->error, NEXUS_NOT_FOUND,
                                          "there is no worker \"%.63s\"", name);
}

int apply_trust_worker (application_t *self, const void *body)
{
    const trust_worker_t *command = body;
    worker_t worker;
    if (!application_get (self, LEDGER_WORKERS, ledger_key_node (&command->worker), &worker))
        return self->fatal ? -1
                           : nexus_error_set (self->error, NEXUS_NOT_FOUND, "the worker was removed");
    const record_strings_t users = worker.trusted_by;
    if (!worker.guest || record_strings_has (&users, command->user))
        return 0;
    const char **items = arena_alloc (&self->arena, (users.count + 1) * sizeof (*items));
    if (!items || users.count == TRUSTING_USERS_MAX)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                                "at most %d users may trust a guest: let it join with nexus worker "
                                "token instead",
                                TRUSTING_USERS_MAX);
    for (size_t i = 0; i < users.count; i++)
        items[i] = users.items[i];
    items[users.count] = command->user;
    worker.trusted_by = (record_strings_t){items, users.count + 1};
    application_put (self, LEDGER_WORKERS, ledger_key_node (&worker.key), &worker_record, &worker);
    application_add_event (self, EVENT_WORKER, worker.name, -1, "trusted",
                           arena_printf (&self->arena, "it may get the secrets of %s", command->user));
    return 0;
}

/*  Takes over what the registry reports: the worker's resources, and whether it is silent. */
static void take_heard (worker_t *worker, const worker_t *said)
{
    worker->resources = said->resources;
    worker->lane = said->lane;
    worker->addresses = said->addresses;
    worker->door = said->door;
    worker->features = said->features;
    worker->release = said->release;
    worker->address = said->address;
    worker->gpus.items = said->gpus.items;
    worker->gpus.count = said->gpus.count;
    worker->labels = said->labels;
    worker->session = said->session;
    if (worker_is_silent (said)) {
        worker->state = said->state;
        worker->reason = said->reason;
        return;
    }
    if (worker_is_silent (worker) || (worker->protection.paused && !worker->drain)) {
        worker->state = worker->drain ? WORKER_DRAINING : WORKER_ACTIVE;
        worker->reason = worker->drain ? "drained by its operator" : "";
    }
    worker->protection = said->protection;
}

/*  A pause is a drain that waits for nothing, and that only the worker ends. */
static void keep_paused (worker_t *worker)
{
    worker->drain_wait = (drain_wait_t){.blocked = ""};
    if (worker->state != WORKER_ACTIVE)
        return;
    worker->state = WORKER_DRAINING;
    worker->reason = PAUSE_REASON;
}

/*  Takes over an operator's drain, or its end. */
static void take_drain (application_t *self, worker_t *worker, const set_worker_t *command)
{
    const worker_t *said = &command->worker;
    drain_wait_t *wait = &worker->drain_wait;
    if (!command->wait || said->state != WORKER_DRAINING || worker_is_evicting (worker))
        *wait = (drain_wait_t){.blocked = ""};
    else {
        wait->active = true;
        wait->force |= command->force;
    }
    if (wait->active && command->deadline_ms) {
        wait->deadline_ms = command->time_ms + (int64_t)command->deadline_ms;
        wait->due_clock_ms =
            application_clock (self, command->clock_ms) + (int64_t)command->deadline_ms;
        wait->blocked = "";
    }
    worker->drain = said->state == WORKER_DRAINING;
    if (!worker->drain)
        application_unmark (self, worker, "an operator has removed the mark");
    if (worker_is_silent (worker))
        return;
    worker->state = said->state;
    worker->reason = said->reason;
}

/*  Returns what is wrong with the GPUs of a worker; "" if they all work. */
static const char *list_faults (application_t *self, const worker_t *worker)
{
    const char *text = "";
    for (size_t i = 0; i < worker->gpus.count && strlen (text) < 500; i++) {
        const gpu_t *gpu = &worker->gpus.items[i];
        if (*gpu->fault)
            text = arena_printf (&self->scratch, "%s%sGPU %" PRIu64 ": %s", text, *text ? "; " : "",
                                 gpu->index, gpu->fault);
    }
    return text;
}

static void note_gpus (application_t *self, const worker_t *before, const worker_t *worker)
{
    const char *faults = list_faults (self, worker);
    if (strcmp (faults, list_faults (self, before)) != 0)
        application_add_event (self, EVENT_WORKER, worker->name, -1,
                               *faults ? "gpu_failed" : "gpu_recovered", faults);
}

int apply_set_worker (application_t *self, const void *body)
{
    const set_worker_t *command = body;
    worker_t before, worker;
    workers_t others = {NULL, 0};
    ledger_key_t key = ledger_key_node (&command->worker.key);
    if (!application_get (self, LEDGER_WORKERS, key, &before))
        return no_worker (self, command->worker.name);
    if (!command->heard && worker_is_silent (&command->worker))
        return nexus_error_set (self->error, NEXUS_INVALID,
                                "a request cannot set a worker to lost or unreachable: only "
                                "missing heartbeats do that");
    if (!command->heard && command->worker.state == WORKER_DRAINING && !command->wait &&
        !worker_is_evicting (&before) &&
        (list_others (self, &before, &others) ||
         (!command->force && check_trainings (self, &before, &others, "drain"))))
        return -1;
    worker = before;
    if (command->heard)
        take_heard (&worker, &command->worker);
    else
        take_drain (self, &worker, command);
    if (worker.protection.paused)
        keep_paused (&worker);
    application_put (self, LEDGER_WORKERS, key, &worker_record, &worker);
    if (worker.state != before.state)
        note_worker (self, &worker, NULL);
    note_gpus (self, &before, &worker);
    bool restarted = before.session && before.session != worker.session;
    bool drained = worker_is_evicting (&worker) && !worker_is_evicting (&before);
    bool undrained = !worker_is_evicting (&worker) && worker_is_evicting (&before);
    const char *reason = drained ? command->worker.reason : worker.reason;
    if (drained && command->heard && !restarted) {
        reason = PAUSE_REASON;
        worker.name = arena_strdup (&self->arena, worker.name); /* loading jobs frees it */
        if (list_others (self, &worker, &others))
            return -1;
        if (before.state == WORKER_LOST)
            change_jobs (self, &worker, MARK, &others, reason, command->time_ms);
    }
    if (restarted || drained)
        change_jobs (self, &worker, worker_is_silent (&worker) ? DISPLACE : DISPLACE_RUNNING,
                     &others,
                     restarted ? "restarted"
                     : *reason ? reason
                               : "drained",
                     command->time_ms);
    else if (undrained || (worker.state == WORKER_LOST) != (before.state == WORKER_LOST))
        change_jobs (self, &worker, MARK, &others, *reason ? reason : "lost", command->time_ms);
    else if (command->heard ? worker_is_silent (&before) && !worker_is_silent (&worker)
                            : worker.drain_wait.active)
        change_jobs (self, &worker, RELEASE, &others, "", command->time_ms);
    return 0;
}

int apply_expire_drain (application_t *self, const void *body)
{
    const expire_drain_t *command = body;
    const ledger_key_t key = ledger_key_node (&command->worker);
    const int64_t clock_ms = application_clock (self, command->clock_ms);
    workers_t others;
    worker_t worker;
    if (!application_get (self, LEDGER_WORKERS, key, &worker) ||
        !worker_drain_is_due (&worker, clock_ms) || list_others (self, &worker, &others))
        return 0;
    const bool is_blocked =
        !worker.drain_wait.force && check_trainings (self, &worker, &others, "drain");
    if (self->fatal || !application_get (self, LEDGER_WORKERS, key, &worker))
        return -1;
    if (is_blocked) {
        if (!*worker.drain_wait.blocked)
            application_add_event (self, EVENT_WORKER, worker.name, -1, "drain_blocked",
                                   self->error->text);
        worker.drain_wait.blocked = application_clip (self, self->error->text, 500);
        worker.drain_wait.due_clock_ms = clock_ms + DRAIN_RETRY_MS;
        application_put (self, LEDGER_WORKERS, key, &worker_record, &worker);
        return 0;
    }
    worker.drain_wait = (drain_wait_t){.blocked = ""};
    application_put (self, LEDGER_WORKERS, key, &worker_record, &worker);
    application_add_event (self, EVENT_WORKER, worker.name, -1, "drain_deadline", worker.reason);
    change_jobs (self, &worker, worker_is_silent (&worker) ? DISPLACE : DISPLACE_RUNNING, &others,
                 *worker.reason ? worker.reason : "drained", command->time_ms);
    return 0;
}

int apply_remove_worker (application_t *self, const void *body)
{
    const remove_worker_t *command = body;
    const workers_t none = {NULL, 0};
    worker_t worker;
    if (!application_get (self, LEDGER_WORKERS, ledger_key_node (&command->key), &worker))
        return no_worker (self, command->name);
    if (!command->force && check_trainings (self, &worker, &none, "remove"))
        return -1;
    worker.took_name = false;
    remove_worker (self, &worker, "removed by its operator", "removed", command->time_ms);
    return 0;
}

/*  The leader has chosen the step some entries ago, so its conditions are checked again. */
static int advance_departure (application_t *self, worker_t *worker, departure_step_t step,
                              int64_t time_ms)
{
    bool has_work = tables_has_prefix (self->txn, LEDGER_PLACEMENTS,
                                       (slice_t){worker->key.bytes, sizeof (record_key_t)});
    if (step == DEPARTURE_RELEASE && !has_work)
        remove_worker (self, worker, "it is ephemeral, and has left", "left", time_ms);
    if (step == DEPARTURE_FORGET && worker->state == WORKER_LOST)
        remove_worker (self, worker, "it is ephemeral, and has not returned", "gone", time_ms);
    if (step != DEPARTURE_CORDON && step != DEPARTURE_EVICT)
        return 0;
    const set_worker_t drain = {
        .worker = {.key = worker->key, .name = "", .state = WORKER_DRAINING, .reason = "it leaves"},
        .time_ms = time_ms,
        .force = true,
        .wait = step == DEPARTURE_CORDON};
    return apply_set_worker (self, &drain);
}

int apply_advance_departures (application_t *self, const void *body)
{
    const advance_departures_t *command = body;
    for (size_t i = 0; i < command->departures.count && !self->fatal; i++) {
        const departure_t *departure = &command->departures.items[i];
        worker_t worker;
        if (application_get (self, LEDGER_WORKERS, ledger_key_node (&departure->worker), &worker) &&
            worker.ephemeral &&
            advance_departure (self, &worker, (departure_step_t)departure->step, command->time_ms))
            return -1;
    }
    return self->fatal ? -1 : 0;
}

/*  ---- tokens -------------------------------------------------------------- */

/*  Deletes the tokens that expired more than a day ago. Until then their bearers learn the
    reason. */
static void delete_old_tokens (application_t *self)
{
    void *tokens = NULL;
    size_t count = 0;
    int64_t oldest_ms = application_clock (self, 0) - DAY_MS;
    if (ledger_list (self->txn, LEDGER_TOKENS, NULL, NULL, 0, &self->scratch, &tokens, &count,
                     self->error)) {
        self->fatal = true;
        return;
    }
    for (size_t i = 0; i < count; i++) {
        const join_token_entry_t *token = (const join_token_entry_t *)tokens + i;
        if (token->not_after_clock_ms && token->not_after_clock_ms < oldest_ms)
            application_erase (self, LEDGER_TOKENS, ledger_key_node (&token->key));
    }
}

int apply_add_join_token (application_t *self, const void *body)
{
    const add_join_token_t *command = body;
    ledger_key_t key = ledger_key_node (&command->token.key);
    if (!command->token.uses || record_key_is_zero (&command->token.key))
        return nexus_error_set (self->error, NEXUS_INVALID,
                                "a join token needs a key and at least one use");
    if (application_has (self, LEDGER_MASTERS, key) ||
        application_has (self, LEDGER_WORKERS, key) ||
        application_has (self, LEDGER_PLUGINS, key) ||
        application_is_credential (self, &command->token.key))
        return nexus_error_set (self->error, NEXUS_DENIED, "this key can't be a join token's");
    if (application_check_root (self, &command->token.root))
        return -1;
    delete_old_tokens (self);
    application_put (self, LEDGER_TOKENS, key, &join_token_entry_record, &command->token);
    return 0;
}

int apply_note_scaling (application_t *self, const void *body)
{
    const note_scaling_t *command = body;
    application_add_event (self, EVENT_SCALING, "cluster", -1, "changed", command->summary);
    application_put_number (self, ledger_key_text (LEDGER_LAST_SCALING), self->index);
    return 0;
}
