/*  purge - defines the records of purges, and describes a purged job */
#include "actors/protocol/tables/purge.h"

#include "actors/protocol/messages/kept.h"

/* clang-format off */
#define RECORD_SELF purge_jobs_t
RECORD_DEFINE (purge_jobs, 940, 0, "Delete the files, outputs and checkpoints of ended jobs.", PURGE_JOBS)
#undef RECORD_SELF
#define RECORD_SELF store_usage_get_t
RECORD_DEFINE (store_usage_get, 941, 0, "Asks which jobs use a store of chunks.", STORE_USAGE_GET)
#undef RECORD_SELF
#define RECORD_SELF store_usage_t
RECORD_DEFINE (store_usage, 942, 0, "Which jobs use a store of chunks.", STORE_USAGE)
#undef RECORD_SELF
#define RECORD_SELF purge_request_t
RECORD_DEFINE (purge_request, 0, 0, "Which jobs lose their files, outputs and checkpoints.", PURGE_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF purge_result_t
RECORD_DEFINE (purge_result, 0, 0, "What a purge has deleted.", PURGE_RESULT)
#undef RECORD_SELF
#define RECORD_SELF storage_query_t
RECORD_DEFINE (storage_query, 0, 0, "Whose space to show.", STORAGE_QUERY)
#undef RECORD_SELF
#define RECORD_SELF storage_user_t
RECORD_DEFINE (storage_user, 0, 0, "The space that the jobs of a user take on a master.", STORAGE_USER)
#undef RECORD_SELF
#define RECORD_SELF storage_job_t
RECORD_DEFINE (storage_job, 0, 0, "The space that a job takes on a master.", STORAGE_JOB)
#undef RECORD_SELF
#define RECORD_SELF storage_space_t
RECORD_DEFINE (storage_space, 0, 0, "How full a store of a master is.", STORAGE_SPACE)
#undef RECORD_SELF
#define RECORD_SELF storage_report_t
RECORD_DEFINE (storage_report, 0, 0, "Who uses the space of the masters.", STORAGE_REPORT)
#undef RECORD_SELF
/* clang-format on */

ledger_key_t purge_key_bundle (const record_key_t *bundle)
{
    ledger_key_t key = ledger_key_text ("purged/");
    memcpy (key.bytes + key.size, bundle->bytes, sizeof (bundle->bytes));
    key.size += sizeof (bundle->bytes);
    return key;
}

const char *purge_describe (const job_t *job, arena_t *arena)
{
    return arena_printf (arena,
                         "job %s was purged by %s on %s: its files, outputs and checkpoints are "
                         "deleted",
                         job->id, job->purged_by, kept_format_time (job->purged_ms, arena));
}
