/*  memory_ring - entries from one process to another one, in shared memory

    Each of the two processes has a *side*: MEMORY_RING_BYTES that it writes and the other one only
    reads. So neither can damage the state of the other, and what a side says is checked like bytes
    from a socket. Entries travel in both directions, and keep their order.

    An entry is a note and data. Short data is in the ring. Longer data stays where it is in the
    writer's memory: it is a *loan*, which the writer keeps until the reader has released it. A reader
    may keep loans as long as it likes. If it keeps many, it gets copies of further data.

    A ring wakes nobody. It only says when the other process sleeps and has something to do.

    Not thread-safe: use a ring, and release what it returns, on one thread.
*/
#pragma once

#include "runtime/message.h"

enum {
    MEMORY_RING_BYTES = 140 << 10,
    MEMORY_RING_ALIGNMENT = 64,
    MEMORY_RING_NOTE_MAX = 640,
    MEMORY_RING_SHORT_MAX = 4096, /* longer data is lent */
    MEMORY_RING_DATA_MAX = 1 << 20,
    MEMORY_RING_ENTRIES_MAX = 8192,  /* that can wait for the reader */
    MEMORY_RING_KEPT_MAX = 256 << 20 /* bytes of loans that a reader can keep */
};

typedef struct memory_ring memory_ring_t;

/*  Takes over this process's side, and clears it. window: bytes of loans that may wait for the
    reader. */
memory_ring_t *memory_ring_new (payload_t **side_p, size_t window);
/*  Releases the loans, so the other process must not read them any more. Accepts NULL. */
void memory_ring_destroy (memory_ring_t **self_p);

/*  Connects to the other side, which is at this place in memory. The places of its loans are offsets
    in memory, too. Retains memory. Returns -1 if no side fits there. */
int memory_ring_open (memory_ring_t *self, payload_t *memory, uint64_t place);
/*  Tells the other side that nothing follows, and disconnects from it. The loans stay. */
void memory_ring_close (memory_ring_t *self);

typedef enum {
    MEMORY_RING_NEW,
    MEMORY_RING_OPEN,
    MEMORY_RING_CLOSED,
    MEMORY_RING_DAMAGED
} memory_ring_state_t;

/*  Returns what the other side has done: MEMORY_RING_NEW until both sides are open. Entries that it has
    written before it closed can be read. */
memory_ring_state_t memory_ring_state (const memory_ring_t *self);

/*  ---- writing ------------------------------------------------------------- */

/*  Releases the loans that the reader has returned. */
void memory_ring_collect (memory_ring_t *self);
/*  Returns whether one more entry fits. If not, the reader wakes this process when it has made room. */
bool memory_ring_has_room (memory_ring_t *self);
/*  Writes an entry with at most MEMORY_RING_SHORT_MAX bytes of data. There must be room. */
void memory_ring_put (memory_ring_t *self, const void *note, size_t note_size, const void *data,
                      size_t size);
/*  Writes an entry with data that the reader finds at that place, and retains it. There must be room. */
void memory_ring_lend (memory_ring_t *self, const void *note, size_t note_size, payload_t *data,
                       uint64_t place);

/*  ---- reading ------------------------------------------------------------- */

/*  Returns a copy of the next entry's note, which is aligned to 8 bytes and valid until the next peek.
    NULL: there is none. */
const void *memory_ring_peek (memory_ring_t *self, size_t *ret_size);
/*  Removes that entry and returns its data, aligned to 8 bytes; NULL if it has none. */
payload_t *memory_ring_take (memory_ring_t *self);

/*  ---- sleeping ------------------------------------------------------------ */

/*  Says whether this process is about to sleep. After true, look for entries and room once more. */
void memory_ring_set_asleep (memory_ring_t *self, bool asleep);
/*  Call it after writing or reading. Returns true, once for each sleep, if the other process must be
    woken. */
bool memory_ring_must_wake (memory_ring_t *self);
