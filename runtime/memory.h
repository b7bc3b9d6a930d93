/*  memory - allocations that never fail, and what happens when memory runs out

    The policy, for all of libnexus:

    1. An allocation whose size the program limits (an actor's state, a message, a list) never
    fails.
       When the system refuses memory, the functions below release a reserve and try again; the node
       stops with NEXUS_EXHAUSTED and the reason "out of memory" before it handles another message.
    2. An allocation whose size a peer or a user decides (a request's body, a file) is made in an
    arena
       or a buffer. Above MEMORY_SMALL bytes it may fail, and then only that request is refused.
    3. The process continues: a program that embeds a node can start a new one.

    The reserve is address space that is never written to, so it costs no physical memory.

    Caveats. Most Linux systems promise more memory than they have, and then kill a process instead
    of refusing memory; this policy is for limits that refuse (ulimit -v, vm.overcommit_memory=2).
    When the reserve is used up too, a thread waits until others have freed memory. libzmq and CZMQ
    end the process when the system refuses them memory. The released reserve serves them, too, but
    it does not help if they are the first that are refused.

    All functions are for any thread.
*/
#pragma once

#include "runtime/error.h"

#include <stddef.h>
#include <stdint.h>

/*  Returns size zeroed bytes, aligned for any type. Release them with free. */
void *memory_new (size_t size);
/*  Resizes memory from malloc or from these functions, as realloc does. New bytes are not
    zeroed. */
void *memory_grow (void *memory, size_t size);
/*  Returns size bytes, not zeroed, at a multiple of alignment. Release them with free. */
void *memory_new_aligned (size_t alignment, size_t size);
/*  Returns a copy of the text. Release it with free. */
char *memory_copy_text (const char *text);

/*  Resizes memory whose size a peer or a user decides. Returns NULL, and leaves the old memory as
    it is, if the system refuses more than MEMORY_SMALL bytes. */
#define MEMORY_SMALL ((size_t)128 << 10)
void *memory_try (void *memory, size_t size);

/*  Reports that the system refused size bytes, and makes room: call it, then try again. For
    allocations that the functions above can't make. */
void memory_refused (size_t size);

/*  Lets malloc keep up to 32 MiB of freed memory in each arena. Otherwise each large frame gets new
    pages from the kernel, which takes as long as its encryption. This only frees one large block,
    as the program might: it sets no option, and thresholds that the program has set stay. */
void memory_keep_freed (void);
/*  Returns all free pages of malloc to the kernel, also those between blocks in use. It takes
    milliseconds: call it after much was freed for good. */
void memory_give_back (void);

/*  ---- for shells, which run actors --------------------------------------- */

/*  Fills the reserve, for a node that starts. Returns -1 with an error if there is no room for
    it. */
int memory_reserve (nexus_error_t *error);
/*  Returns how often the system refused memory. A node that sees another number than at its start
    stops. */
uint64_t memory_refusals (void);
/*  Sets the error with which such a node stops, and returns -1. */
int memory_error (nexus_error_t *error);
