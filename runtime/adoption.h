/*  adoption - the state that a process leaves to the program that replaces it by exec

    The state is a memory file with a list of items (docs/internals/disk-format.md). An item is a record,
    with a number that names its owner, and with data. Descriptors stay open through the exec.

        old process                                 new process
        adoption_begin                              adoption_load
        in stop: adoption_put, adoption_put_fd      in start: adoption_next, adoption_take_fd
        adoption_end, adoption_pass_on, exec        adoption_finish

    Reading changes nothing. So if the new program cannot start, the old one can read the same state.

    The functions for actors are thread-safe, and accept NULL: then there is nothing to adopt.
*/
#pragma once

#include "runtime/message.h"

/*  Grows only if an older release would misread the state. Added fields and kinds do not count. */
enum { ADOPTION_FORMAT = 1 };

typedef struct adoption adoption_t;

adoption_t *adoption_new (void);
/*  Closes what was put, unless adoption_end has returned it. Leaves a loaded state open. Accepts NULL. */
void adoption_destroy (adoption_t **self_p);

/*  ---- leaving ---------------------------------------------------------------- */

/*  Creates the file. Returns -1 with an error if there is none. It may be called again. */
int adoption_prepare (adoption_t *self, nexus_error_t *error);
/*  From now on, actors that stop put their state. It needs adoption_prepare. */
void adoption_begin (adoption_t *self);
bool adoption_has_begun (const adoption_t *self);

/*  Adds an item. Its data is the parts, one after the other. A failure shows in adoption_end. */
void adoption_put_data (adoption_t *self, const record_t *kind, const void *body, uint64_t owner,
                        const record_bytes_t *parts, size_t count);
void adoption_put (adoption_t *self, const record_t *kind, const void *body);
/*  Keeps a copy of a descriptor open, and returns its number for an item. Accepts -1. */
int adoption_put_fd (adoption_t *self, int fd);
/*  Makes adoption_end fail with this reason. */
void adoption_fail (adoption_t *self, const char *reason);
/*  Returns the descriptor of the complete state, or -1 with an error. */
int adoption_end (adoption_t *self, nexus_error_t *error);
/*  Lets a state and its descriptors stay open through the next exec. */
void adoption_pass_on (int state);

/*  ---- adopting --------------------------------------------------------------- */

/*  Reads a state, and checks all items of these kinds; the list ends with NULL. Items of other kinds
    are ignored. Returns -1 with an error if the state is damaged or has another format. */
int adoption_load (adoption_t *self, int state, const record_t *const *kinds, nexus_error_t *error);
bool adoption_is_loaded (const adoption_t *self);

/*  Returns the next item of this kind and owner, or NULL. *cursor begins at 0. Release the message. Its
    payload is the data, aligned to 8 bytes, and valid until adoption_finish. */
message_t *adoption_next (const adoption_t *self, const record_t *kind, uint64_t owner,
                          size_t *cursor);
/*  Returns the first such item. */
message_t *adoption_find (const adoption_t *self, const record_t *kind, uint64_t owner);
/*  Returns a copy of a descriptor that an item names, or -1 if the state has no such one. */
int adoption_take_fd (const adoption_t *self, int64_t number);
/*  Closes the loaded state and its descriptors. Call it when all actors have started. */
void adoption_finish (adoption_t *self);

/* NOLINTBEGIN(bugprone-macro-parentheses): the argument is the name of a new variable */
/*  Loops over the items of a record and an owner. Do not leave the loop early. */
#define ADOPTION_EACH(item, self, record, owner)                                                   \
    for (size_t item##_at = 0, item##_once = 1; item##_once; item##_once = 0)                      \
        for (message_t * item; (item = adoption_next (self, &record##_record, owner, &item##_at)); \
             message_release (&item))
/* NOLINTEND(bugprone-macro-parentheses) */
