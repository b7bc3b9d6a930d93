/*  conditions - the IDs that a job names in after, after_any and after_failure */
#include "actors/protocol/rules/conditions.h"

#include <stddef.h>
#include <string.h>

#define FAILURES (1U << JOB_FAILED | 1U << JOB_TIMED_OUT)

static const condition_t conditions[] = {
    {"after", "succeed", offsetof (job_spec_t, after), 1U << JOB_SUCCEEDED},
    {"after_any", "end", offsetof (job_spec_t, after_any),
     1U << JOB_SUCCEEDED | 1U << JOB_CANCELLED | FAILURES},
    {"after_failure", "fail", offsetof (job_spec_t, after_failure), FAILURES},
};

const char *conditions_find (const job_spec_t *spec, size_t n, const condition_t **ret_condition)
{
    for (size_t i = 0; i < sizeof (conditions) / sizeof (*conditions); i++) {
        const record_strings_t *ids = (const void *)((const char *)spec + conditions[i].offset);
        *ret_condition = &conditions[i];
        if (n < ids->count)
            return ids->items[n];
        n -= ids->count;
    }
    return NULL;
}

size_t conditions_count (const job_spec_t *spec)
{
    return spec->after.count + spec->after_any.count + spec->after_failure.count;
}

void conditions_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    const condition_t *condition, *other;
    for (size_t i = 0; i < conditions_count (spec); i++) {
        const char *id = conditions_find (spec, i, &condition);
        if (!*id || strlen (id) > CONDITION_ID_MAX || strpbrk (id, ",: "))
            record_fault (faults, arena, condition->field, 0,
                          "expected the ID of one job or array, such as train-7; found \"%.70s\"",
                          id);
        for (size_t k = 0; k < i; k++)
            if (strcmp (conditions_find (spec, k, &other), id) == 0 && other != condition)
                record_fault (faults, arena, condition->field, 0,
                              "%s names %.63s, too: remove one of them", other->field, id);
    }
}
