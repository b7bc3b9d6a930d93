/*  job_secrets - decrypts the secrets of jobs for their workers */
#include "actors/scheduler/job_secrets.h"

#include "actors/protocol/tables/root.h"

enum { PATIENCE_MS = 30000, LOADS_MAX = 256 };

static const char *open_secret (job_secrets_t *self, const secret_t *secret, tables_txn_t *txn,
                                arena_t *arena, nexus_error_t *error)
{
    const cluster_root_t *root = roots_find (self->roots, &secret->root);
    root_state_t state;
    if (!root && root_state_read (txn, arena, &state, error) == 0)
        self->lacks |= root_chain_find (&state.chain, &secret->root) != NULL;
    return secret_open (secret, root ? root : roots_current (self->roots), arena, error);
}

/*  Appends NAME=value and a zero byte. Returns 0, or 1 with the reason if the job cannot have this
    secret, or -1 if the ledger cannot be read. */
static int append_secret (job_secrets_t *self, const job_t *job, const char *name,
                          tables_txn_t *txn, buffer_t *out, nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    secret_t secret;
    const char *value = NULL;
    int found =
        ledger_get (txn, LEDGER_SECRETS, secret_key (job->owner, name), &arena, &secret, error);
    bool exists = found > 0 && job->number >= secret.first_job;
    /*  Thousands of jobs may be queued, and they need no values yet. */
    if (exists)
        value = job->epoch ? open_secret (self, &secret, txn, &arena, error) : "";
    else if (found >= 0)
        nexus_error_set (error, NEXUS_NOT_FOUND,
                         "its secret %s was removed: run nexus secret set %s, and submit the job "
                         "again",
                         name, name);
    if (value)
        buffer_printf (out, "%s=%s%c", name, value, 0);
    arena_reset (&arena);
    return found < 0 ? -1 : !value;
}

static int read_job (job_secrets_t *self, cluster_job_t *job, tables_txn_t *txn, arena_t *arena,
                     nexus_error_t *error)
{
    const record_strings_t *names = &job->job.spec.secrets;
    buffer_t values = {0};
    int rc = 0;
    job->secrets = (record_bytes_t){NULL, 0};
    job->secrets_problem = NULL;
    for (size_t i = 0; rc == 0 && i < names->count; i++)
        rc = append_secret (self, &job->job, names->items[i], txn, &values, error);
    if (rc > 0)
        job->secrets_problem = arena_strdup (arena, error->text);
    else if (rc == 0 && values.size && job->job.epoch)
        job->secrets = (record_bytes_t){arena_copy (arena, values.data, values.size), values.size};
    if (values.failed || arena->failed)
        rc = nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the secrets of job %s",
                              job->job.id);
    buffer_free (&values);
    return rc < 0 ? -1 : 0;
}

/*  Loads the queued jobs whose secrets are gone, so that job_secrets_end finds them. A secret is gone for
    all jobs up to some number, so the first job of each level tells. */
static int load_doomed (job_secrets_t *self, cluster_state_t *cluster, tables_txn_t *txn,
                        nexus_error_t *error)
{
    ARRAY (queue_entry_t *) doomed = {0};
    int rc = 0;
    for (size_t i = 0; cluster->queue.secret_lines && i < cluster->queue.lines.count; i++) {
        const queue_line_t *line = cluster->queue.lines.items[i];
        for (size_t k = 0; line->shape.secrets.count && k < line->level_count; k++)
            for (queue_entry_t *entry = line->levels[k].first;
                 entry && rc == 0 && doomed.count < LOADS_MAX; entry = entry->next) {
                cluster_job_t job;
                cluster_expand_entry (cluster, entry, &job);
                rc = read_job (self, &job, txn, &cluster->arena, error);
                if (!job.secrets_problem)
                    break;
                *array_add (&doomed) = entry;
            }
    }
    for (size_t i = 0; i < doomed.count && rc == 0; i++)
        rc = cluster_load_entry (cluster, doomed.items[i], txn, error) ? 0 : -1;
    array_free (&doomed);
    return rc;
}

int job_secrets_read (job_secrets_t *self, cluster_state_t *cluster, tables_txn_t *txn,
                      int64_t now_ns, nexus_error_t *error)
{
    /*  After a long pause, this master may lead again and lack another key. */
    if (!self->lacks || now_ns - self->read_ns > MS_TO_NS (PATIENCE_MS))
        self->since_ns = now_ns;
    self->read_ns = now_ns;
    self->lacks = false;
    if (load_doomed (self, cluster, txn, error))
        return -1;
    for (size_t i = 0; i < cluster->job_count; i++)
        if (read_job (self, cluster->jobs[i], txn, &cluster->arena, error))
            return -1;
    self->waits = self->lacks && now_ns - self->since_ns < MS_TO_NS (PATIENCE_MS);
    return 0;
}

bool job_secrets_end (const job_secrets_t *self, const cluster_job_t *job, end_job_t *ret_end)
{
    if (!job->secrets_problem || self->waits || job->job.phase == JOB_STOPPING)
        return false;
    bool starts = job->job.phase == JOB_QUEUED;
    for (size_t i = 0; i < job->task_count; i++)
        starts |= job->tasks[i].phase == TASK_ASSIGNED;
    *ret_end = (end_job_t){.job_id = job->job.id,
                           .ending = JOB_FAILED,
                           .reason = "SecretMissing",
                           .message = job->secrets_problem};
    return starts;
}
