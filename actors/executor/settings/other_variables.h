/*  other_variables - decides about the worker's variables that belong to software which Nexus does not know

    A password can have any name, and "hunter2" looks like "isolated". So another user's job gets only values
    that cannot be a credential: switches, small numbers, and paths and programs that it sees anyway.
    The job of the machine's owner also gets words. No job gets what is plainly a credential.
*/
#pragma once

#include "actors/executor/settings/settings.h"
#include "runtime/record/record.h"

/*  The job that would get the variables. */
typedef struct {
    const view_t *view;    /* of an isolated task; or NULL */
    bool is_owners;        /* settings_is_owner holds for its user, and it is neither isolated nor ... */
    bool is_of_other_user; /* ... run as tasks.user */
} recipient_t;

/*  Returns the value that the job gets, or NULL. A list of paths may lose some of them. The setting is of the
    kind SETTING_UNKNOWN or SETTING_OF_LIBRARY. The arena must have no limit. */
const char *other_variables_give (const setting_t *setting, const recipient_t *job, arena_t *arena);

/*  Returns the worker's PATH, and its CC if there is one, as far as they serve a task with this view. */
record_strings_t other_variables_for_compiler (const view_t *view, arena_t *arena);

/*  If the output of a failed task, which is not trusted, mentions a variable that the task lacks, adds that to the
    text in reason. withheld: names with spaces between them. Thread-safe. */
void other_variables_explain (const char *withheld, record_bytes_t output, char *reason, size_t size);
