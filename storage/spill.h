/*  spill - keeps payloads that are seldom read in a file instead of memory

    A *spilled* payload has its size, but no data: read it with the functions below, and never send
    it. Releasing it frees its place in the file. The lowest free place is used first, so the file is
    about as long as the most that it has held.

    The file has no name, so it disappears with its last payload, and with the process. It is never
    flushed, and never mapped: a full or broken disk gives an error, not a signal. Each payload has a
    checksum, which stays in memory.

    Caveats. The functions wait for the disk if the page cache does. All of them are thread-safe.
*/
#pragma once

#include "runtime/message.h"

typedef struct spill spill_t;

/*  The first write creates the file in dir. */
spill_t *spill_new (const char *dir);
/*  Spilled payloads stay valid. Accepts NULL. */
void spill_destroy (spill_t **self_p);

/*  Releases *payload_p, which is not empty, and replaces it by a spilled payload. Returns -1 with an
    error if the disk has no room or fails, or if the file system is in memory. */
int spill_write (spill_t *self, payload_t **payload_p, nexus_error_t *error);
/*  Returns the bytes of the payloads in the file. Accepts NULL. */
uint64_t spill_count_bytes (spill_t *self);

/*  Accepts NULL. */
bool spill_is_spilled (const payload_t *payload);
/*  Returns the size of a payload that is in memory, else 0. Accepts NULL. */
uint64_t spill_count_resident (const payload_t *payload);
/*  Copies the bytes of any payload. Returns -1 with an error if they are lost. */
int spill_read (const payload_t *payload, void *to, nexus_error_t *error);
/*  Returns a reference to the bytes of any payload in memory; NULL with an error if they are lost. */
payload_t *spill_load (payload_t *payload, nexus_error_t *error);
