#include "runtime/bulk_copy.h"

#include <string.h>

enum { LINE_BYTES = 64, AHEAD_BYTES = 2048 };

void bulk_copy (void *restrict target, const void *restrict source, size_t size)
{
    char *to = target;
    const char *from = source;
    for (; size > AHEAD_BYTES; to += LINE_BYTES, from += LINE_BYTES, size -= LINE_BYTES) {
        /*  These also keep the compiler from making one memcpy of the loop. */
        __builtin_prefetch (from + AHEAD_BYTES);
        __builtin_prefetch (to + AHEAD_BYTES, 1);
        memcpy (to, from, LINE_BYTES);
    }
    memcpy (to, from, size);
}
