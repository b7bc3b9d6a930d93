#include "actors/scheduler/view_pace.h"

#include "runtime/fnv.h"

#include <stdio.h>
#include <string.h>

/*  For each worker of the job. So what the leader does in a second grows only as the job does. */
enum { LOOK_MS = 1, RENEW_MS = 300 };

/*  ---- the jobs ------------------------------------------------------------------------------- */

static paced_job_t *find_paced (const paced_jobs_t *self, const char *job_id)
{
    for (size_t i = 0; i < self->jobs.count; i++)
        if (strcmp (self->jobs.items[i]->job_id, job_id) == 0)
            return self->jobs.items[i];
    return NULL;
}

paced_job_t *paced_jobs_upsert (paced_jobs_t *self, const char *job_id)
{
    paced_job_t *job = find_paced (self, job_id);
    if (job)
        return job;
    job = *array_add (&self->jobs) = memory_new (sizeof (*job));
    (void)snprintf (job->job_id, sizeof (job->job_id), "%s", job_id);
    return job;
}

void paced_jobs_sweep (paced_jobs_t *self)
{
    for (size_t i = self->jobs.count; i-- > 0;) {
        paced_job_t *job = self->jobs.items[i];
        if (job->is_used) {
            job->is_used = false;
            continue;
        }
        large_view_free (&job->large);
        arena_reset (&job->arena);
        free (job);
        array_remove (&self->jobs, i);
    }
    if (!self->jobs.count)
        array_free (&self->jobs);
}

/*  ---- a worker ------------------------------------------------------------------------------- */

/*  With a worker, it leaves out what is not urgent for that. */
static void encode_parts (const paced_jobs_t *jobs, const assignment_t *assignment,
                          const record_key_t *worker, buffer_t *bytes)
{
    const size_t counts[] = {assignment->tasks.count, assignment->shards.count};
    buffer_append (bytes, counts, sizeof (counts));
    for (size_t i = 0; i < assignment->tasks.count; i++) {
        task_order_t order = assignment->tasks.items[i];
        order.epoch = 0; /* the view has it, too */
        record_encode (&task_order_record, &order, bytes);
    }
    for (size_t i = 0; i < assignment->shards.count; i++)
        record_encode (&shard_order_record, &assignment->shards.items[i], bytes);
    for (size_t i = 0; i < assignment->groups.count; i++) {
        const paced_job_t *job = find_paced (jobs, assignment->groups.items[i].job_id);
        if (!job) {
            record_encode (&group_view_record, &assignment->groups.items[i], bytes);
            continue;
        }
        const uint64_t digest = worker ? large_view_urgent (&job->large, worker) : job->large.digest;
        buffer_append (bytes, &digest, sizeof (digest));
    }
}

void view_pace_encode (const paced_jobs_t *jobs, const assignment_t *assignment, buffer_t *bytes)
{
    encode_parts (jobs, assignment, NULL, bytes);
}

/*  Returns the hosts of the largest paced job; 0: it has none. */
static int64_t count_hosts (const paced_jobs_t *jobs, const assignment_t *assignment)
{
    size_t hosts = 0;
    for (size_t i = 0; i < assignment->groups.count; i++)
        if (assignment->groups.items[i].hosts.count > hosts &&
            find_paced (jobs, assignment->groups.items[i].job_id))
            hosts = assignment->groups.items[i].hosts.count;
    return (int64_t)hosts;
}

bool view_pace_defers (view_pace_t *self, const paced_jobs_t *jobs, const assignment_t *assignment,
                       const record_key_t *worker, int64_t now_ms)
{
    const int64_t hosts = count_hosts (jobs, assignment);
    if (!hosts) {
        *self = (view_pace_t){0};
        return false;
    }
    buffer_t bytes = {0};
    encode_parts (jobs, assignment, worker, &bytes);
    const uint64_t digest = fnv_add (FNV_EMPTY, bytes.data, bytes.size);
    buffer_free (&bytes);
    self->look_ms = now_ms + hosts * LOOK_MS;
    if (digest == self->digest && now_ms < self->renews_ms)
        return true;
    /*  From half of the pause to all of it, so that the workers' turns spread. */
    const int64_t half_ms = hosts * RENEW_MS / 2;
    self->digest = digest;
    self->renews_ms = now_ms + half_ms + (int64_t)((digest >> 32) % (uint64_t)half_ms);
    return false;
}

uint64_t view_pace_send (view_pace_t *self, const paced_jobs_t *jobs, const worker_report_t *report,
                         arena_t *arena, assignment_t *assignment)
{
    uint64_t groups = FNV_EMPTY;
    for (size_t i = 0; i < assignment->groups.count; i++) {
        const group_view_t *view = &assignment->groups.items[i];
        groups = fnv_add (groups, view->job_id, strlen (view->job_id) + 1);
        groups = fnv_add (groups, &view->members.count, sizeof (view->members.count));
    }
    if (report->assignment == self->sent.version)
        self->base = self->sent;
    if (groups != self->groups)
        self->base.version = 0;
    self->groups = groups;
    self->sent.version = assignment->version;
    self->sent.serial = jobs->serial;
    for (size_t i = 0; self->base.version && i < assignment->groups.count; i++) {
        group_view_t *view = &assignment->groups.items[i];
        const paced_job_t *job = find_paced (jobs, view->job_id);
        if (job)
            large_view_trim (&job->large, self->base.serial, arena, view);
    }
    return self->base.version;
}
