/*  job_secrets - decrypts the secrets of jobs for their workers */
#include "actors/scheduler/job_secrets.h"

#include "actors/protocol/secret.h"

/*  Appends NAME=value and a zero byte. Returns 0, or 1 with the reason if the job cannot have this
    secret, or -1 if the ledger cannot be read. */
static int append_secret (const job_t *job, const char *name, tables_txn_t *txn,
                          const cluster_root_t *root, buffer_t *out, nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    secret_t secret;
    const char *value = NULL;
    int found =
        ledger_get (txn, LEDGER_SECRETS, secret_key (job->owner, name), &arena, &secret, error);
    bool exists = found > 0 && job->number >= secret.first_job;
    /*  Thousands of jobs may be queued, and they need no values yet. */
    if (exists)
        value = job->epoch ? secret_open (&secret, root, &arena, error) : "";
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

static int read_job (cluster_job_t *job, tables_txn_t *txn, const cluster_root_t *root,
                     arena_t *arena, nexus_error_t *error)
{
    const record_strings_t *names = &job->job.spec.secrets;
    buffer_t values = {0};
    int rc = 0;
    job->secrets = (record_bytes_t){NULL, 0};
    job->secrets_problem = NULL;
    for (size_t i = 0; rc == 0 && i < names->count; i++)
        rc = append_secret (&job->job, names->items[i], txn, root, &values, error);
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

int job_secrets_read (cluster_state_t *cluster, tables_txn_t *txn, const cluster_root_t *root,
                      nexus_error_t *error)
{
    for (size_t i = 0; i < cluster->job_count; i++)
        if (read_job (cluster->jobs[i], txn, root, &cluster->arena, error))
            return -1;
    return 0;
}

bool job_secrets_end (const cluster_job_t *job, end_job_t *ret_end)
{
    if (!job->secrets_problem || job->job.phase == JOB_STOPPING)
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
