/*  window - how many chunks may be on their way to or from a node */
#include "actors/chunks/window.h"

#include "runtime/behaviour.h"

#define QUICK_NS MS_TO_NS (50)
#define SLOW_NS  MS_TO_NS (250)
/*  No distance takes longer: the rest is the time for the chunk's own bytes. */
#define FAR_NS MS_TO_NS (300)

size_t window_size (const window_t *self)
{
    return WINDOW_MIN + self->growth;
}

void window_note (window_t *self, int64_t duration_ns)
{
    if (!self->quickest_ns || duration_ns < self->quickest_ns)
        self->quickest_ns = duration_ns > 0 ? duration_ns : 1;
    int64_t queued_ns = duration_ns - (self->quickest_ns < FAR_NS ? self->quickest_ns : FAR_NS);
    if (queued_ns < QUICK_NS && window_size (self) < WINDOW_MAX)
        self->growth++;
    else if (queued_ns > SLOW_NS && self->growth)
        self->growth--;
}
