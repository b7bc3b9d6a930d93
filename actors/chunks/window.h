/*  window - how many chunks may be on their way to or from a node

    As in TCP Vegas, the window follows the time that an answer takes beyond the quickest one, which
    is the time in queues. So it fills a fast link of any length, and keeps the queue of a slow one
    short: heartbeats may wait in the same queue. Pure.
*/
#pragma once

#include <stddef.h>
#include <stdint.h>

enum { WINDOW_MIN = 2, WINDOW_MAX = 24 };

/*  All zero at the start. */
typedef struct {
    size_t growth;
    int64_t quickest_ns;
} window_t;

/*  Returns how many requests may be open. */
size_t window_size (const window_t *self);
/*  Notes that a request was answered after this time. */
void window_note (window_t *self, int64_t duration_ns);
