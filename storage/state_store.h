/*  state_store - saves states of actors in the background, and reads them after a restart

    A *state* is a list of items. Each item has a description, which only its owner interprets, and
    data. The data is not copied: the store holds references to payloads until it has written them.
    Data may be spilled (spill.h). So is most data of a large state that was read.

    One thread does all the work, so the functions below never wait for the disk. Each state is a
    checkpoint (checkpoint.h): DIR/NAME/NUMBER-SEQUENCE.checkpoint. So a write that is interrupted
    leaves the older file intact, and a damaged file is skipped.

    A state that is not opened within a day after the start is deleted.

    Threads: all functions are thread-safe; a state_file_t belongs to one thread at a time.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/log.h"
#include "runtime/message.h"

enum { STATE_PARTS = 12 };

typedef struct {
    payload_t *head;               /* the description */
    payload_t *parts[STATE_PARTS]; /* the data, one after the other; NULL: none */
} state_item_t;

/*  All zero is an empty state. */
typedef struct {
    ARRAY (state_item_t) items;
} state_t;

void state_free (state_t *self);

typedef struct state_store state_store_t;
typedef struct state_file state_file_t;

/*  log outlives the store. Returns NULL with an error if the thread cannot be started. */
state_store_t *state_store_new (const char *dir, log_t *log, nexus_error_t *error);
/*  Waits until everything is written. All files must be closed. Accepts NULL. */
void state_store_destroy (state_store_t **self_p);

/*  Opens the state with that name (letters, digits, dashes) and number. Returns NULL if the name
    has other characters. */
state_file_t *state_file_open (state_store_t *store, const char *name, uint64_t number);
/*  Reads the state. Returns false until that is done: call it again later. Then returns true, and
    *ret_state is what was saved last, or empty if there is nothing. After that, each further
    reading returns the state that was saved before the last one that was read. */
bool state_file_read (state_file_t *self, state_t *ret_state);
/*  Saves a state. Takes over *state, which becomes empty. If an earlier one still waits, it is
    dropped. */
void state_file_save (state_file_t *self, state_t *state);
/*  Accepts NULL. What was given to state_file_save is still written. */
void state_file_close (state_file_t **self_p);

/*  Deletes what was saved with that name and number. Files that are open now save nothing more. */
void state_store_delete (state_store_t *self, const char *name, uint64_t number);
