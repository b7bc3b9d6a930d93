/*  mask - replaces the secrets of a task by *** in what it prints

    It finds each value as it is, as JSON and URLs escape it, and each longer line of a value. It finds
    them also if they overlap or arrive in pieces. The time is linear in the size of the output, with
    any secrets. Source: Aho and Corasick, "Efficient string matching", 1975.
*/
#pragma once

#include "runtime/record/record.h"

typedef struct mask mask_t;

/*  secrets: as in a task_order. Returns NULL if there are none. */
mask_t *mask_new (const record_bytes_t *secrets);
void mask_destroy (mask_t **self_p);

/*  Takes the next piece of the output, and returns what can be shown now. Bytes that may be the start of
    a secret are held back until the next call, or until `end`. The result is valid until the next call.
    If self is NULL, returns the piece. */
record_bytes_t mask_take (mask_t *self, record_bytes_t piece, bool end);

/*  Appends the bytes that are held back. Returns how many of them the last *** covers. */
size_t mask_get_held (const mask_t *self, buffer_t *held);
/*  Lets a new mask continue another one: pass that number here, and those bytes to mask_take. Both
    functions accept NULL. */
void mask_set_hidden (mask_t *self, size_t hidden);

/*  Masks a whole text. The caller frees the result. */
char *mask_text (const record_bytes_t *secrets, const char *text);
