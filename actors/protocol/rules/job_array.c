/*  job_array - many jobs from one submission, each with an index */
#include "actors/protocol/rules/job_array.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF job_array_t
RECORD_DEFINE (job_array, 0, 0, "An array of jobs as the cluster keeps it.", JOB_ARRAY)
#undef RECORD_SELF
#define RECORD_SELF array_member_t
RECORD_DEFINE (array_member, 0, 0, "A job of an array.", ARRAY_MEMBER)
#undef RECORD_SELF
#define RECORD_SELF job_array_detail_t
RECORD_DEFINE (job_array_detail, 0, 0, "An array of jobs and its progress.", JOB_ARRAY_DETAIL)
#undef RECORD_SELF
#define RECORD_SELF job_array_name_t
RECORD_DEFINE (job_array_name, 0, 0, "Which array of jobs.", JOB_ARRAY_NAME)
#undef RECORD_SELF
#define RECORD_SELF job_array_query_t
RECORD_DEFINE (job_array_query, 0, 0, "Which array of jobs, and how long to wait.", JOB_ARRAY_QUERY)
#undef RECORD_SELF
/* clang-format on */

/*  ---- indexes --------------------------------------------------------------------------- */

/*  Moves *at past this sign and the spaces before it, if it comes next. */
static bool take_sign (const char **at, char sign)
{
    *at += strspn (*at, " ");
    if (**at != sign)
        return false;
    ++*at;
    return true;
}

static bool take_number (const char **at, uint64_t *ret_number)
{
    uint64_t number = 0;
    const char *begin = *at += strspn (*at, " ");
    for (; **at >= '0' && **at <= '9' && number <= JOB_ARRAY_INDEX_MAX; ++*at)
        number = number * 10 + (uint64_t)(**at - '0');
    *ret_number = number;
    return *at > begin && number <= JOB_ARRAY_INDEX_MAX;
}

static int fail_syntax (nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_INVALID,
                            "expected indexes from 0 to %d, such as 0-99, 1,5,7 or 0-90:10, and "
                            "perhaps a limit at the end: 0-99%%10",
                            JOB_ARRAY_INDEX_MAX);
}

static int take_range (const char **at, array_indexes_t *self, nexus_error_t *error)
{
    uint64_t first, last, step = 1;
    if (!take_number (at, &first))
        return fail_syntax (error);
    last = first;
    if (take_sign (at, '-') &&
        (!take_number (at, &last) || (take_sign (at, ':') && !take_number (at, &step))))
        return fail_syntax (error);
    if (last < first)
        return nexus_error_set (error, NEXUS_INVALID,
                                "%" PRIu64 "-%" PRIu64 " is empty: write the smaller index first",
                                first, last);
    if (!step)
        return nexus_error_set (error, NEXUS_INVALID, "the step after : must be at least 1");
    if (self->count + (last - first) / step >= JOB_ARRAY_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "an array has at most %d members: submit several arrays",
                                JOB_ARRAY_MAX);
    for (uint64_t index = first; index <= last; index += step)
        self->items[self->count++] = (uint32_t)index;
    return 0;
}

static int compare_indexes (const void *a, const void *b)
{
    const uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

int job_array_parse (const char *text, arena_t *arena, array_indexes_t *ret_indexes,
                     nexus_error_t *error)
{
    array_indexes_t self = {.items = arena_alloc (arena, sizeof (uint32_t) * 2 * JOB_ARRAY_MAX)};
    if (!self.items)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "the indexes do not fit into memory");
    do {
        if (take_range (&text, &self, error))
            return -1;
    } while (take_sign (&text, ','));
    if (take_sign (&text, '%') && (!take_number (&text, &self.limit) || !self.limit))
        return nexus_error_set (error, NEXUS_INVALID,
                                "expected after %% how many members may run at once, at least 1");
    if (text[strspn (text, " ")])
        return fail_syntax (error);
    uint32_t *sorted =
        memcpy (self.items + JOB_ARRAY_MAX, self.items, self.count * sizeof (*sorted));
    qsort (sorted, self.count, sizeof (*sorted), compare_indexes);
    for (size_t i = 1; i < self.count; i++)
        if (sorted[i] == sorted[i - 1])
            return nexus_error_set (error, NEXUS_INVALID,
                                    "index %" PRIu32 " appears twice: name it once", sorted[i]);
    *ret_indexes = self;
    return 0;
}

/*  ---- the job file ---------------------------------------------------------------------- */

bool job_array_is_wanted (const job_spec_t *spec)
{
    return spec->array && *spec->array;
}

bool job_array_is_variable (const job_spec_t *spec, const char *name)
{
    return job_array_is_wanted (spec) &&
           strncmp (name, JOB_ARRAY_VARIABLE, strlen (JOB_ARRAY_VARIABLE)) == 0;
}

/*  One command of the ledger writes all members, so their sum has limits. */
static void check_sum (const job_spec_t *spec, size_t members, arena_t *arena,
                       record_faults_t *faults)
{
    const uint64_t rows =
        (spec->gang.max ? spec->gang.max : spec->gang.min) + job_count_shards (spec);
    buffer_t bytes = {0};
    record_encode (&job_spec_record, spec, &bytes);
    if (members * rows > JOB_ARRAY_ROWS_MAX)
        record_fault (faults, arena, "array", 0,
                      "%zu members with %" PRIu64 " ranks and aggregators each are more than %d in "
                      "all: submit several arrays",
                      members, rows, JOB_ARRAY_ROWS_MAX);
    else if (members * bytes.size > JOB_ARRAY_BYTES_MAX)
        record_fault (faults, arena, "array", 0,
                      "%zu members of %zu bytes each are more than %d MiB: put what is large into "
                      "files",
                      members, bytes.size, JOB_ARRAY_BYTES_MAX >> 20);
    buffer_free (&bytes);
}

void job_array_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    const size_t env_max = (size_t)record_find_field (&job_spec_record, "env")->max;
    array_indexes_t indexes = {.count = 0};
    nexus_error_t error;
    if (!job_array_is_wanted (spec))
        return;
    if (job_array_parse (spec->array, arena, &indexes, &error))
        record_fault (faults, arena, "array", 0, "%s", error.text);
    else
        check_sum (spec, indexes.count, arena, faults);
    if (spec->env.count + JOB_ARRAY_VARIABLES > env_max)
        record_fault (faults, arena, "env", 0, "an array has at most %zu variables",
                      env_max - JOB_ARRAY_VARIABLES);
    for (size_t i = 0; i < spec->env.count; i++)
        if (job_array_is_variable (spec, spec->env.items[i].key))
            record_fault (faults, arena, "env", 0,
                          "Nexus sets the variables " JOB_ARRAY_VARIABLE
                          "... of an array: remove %s",
                          spec->env.items[i].key);
}

/*  ---- the array in the ledger ----------------------------------------------------------- */

bool job_array_is_id (const char *id)
{
    const size_t size = strlen (id), suffix = strlen (JOB_ARRAY_SUFFIX);
    return size > suffix && strcmp (id + size - suffix, JOB_ARRAY_SUFFIX) == 0;
}

member_id_t job_array_member_id (const job_array_t *self, uint64_t position)
{
    member_id_t id;
    size_t size = job_array_is_id (self->id) ? strlen (self->id) - strlen (JOB_ARRAY_SUFFIX) : 0;
    while (size && self->id[size - 1] != '-')
        size--;
    (void)snprintf (id.text, sizeof (id.text), "%.*s%" PRIu64, (int)size, self->id,
                    self->first_number + position);
    return id;
}

job_phase_t job_array_outcome (const job_array_t *self)
{
    if (self->succeeded + self->failed + self->cancelled < self->size)
        return JOB_RUNNING;
    if (self->failed)
        return JOB_FAILED;
    return self->cancelled ? JOB_CANCELLED : JOB_SUCCEEDED;
}
