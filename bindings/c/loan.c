/*  loan - tensors in which Nexus keeps results, instead of copies */
#include "group_private.h"

enum { RECLAIM_MS = 60000 };

int nexus_lend (nexus_group_t *group, const void *data, nexus_error_t *error)
{
    if (group_check (group, error) < 0)
        return -1;
    address_t to = address_local ("contributor", 0), from = address_local ("program", 0);
    contributor_loan_t loan = {.data = (uintptr_t)data};
    message_t *message = message_new (&contributor_loan_record, &loan, NULL, &to, &from);
    runtime_send (group->runtime, &message);
    return 0;
}

int nexus_reclaim (nexus_group_t *group, const void *data, nexus_error_t *error)
{
    if (group_check (group, error) < 0)
        return -1;
    address_t to = address_local ("contributor", 0);
    contributor_loan_t loan = {.data = (uintptr_t)data, .ends = true};
    message_t *reply =
        runtime_call (group->runtime, &to, &contributor_loan_record, &loan, RECLAIM_MS, error);
    if (!reply)
        return -1;
    message_release (&reply);
    return 0;
}
