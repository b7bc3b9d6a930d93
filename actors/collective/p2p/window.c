#include "actors/collective/p2p/window.h"

#include "runtime/behaviour.h"

enum {
    SIZE_MIN = 1 << 20,
    SIZE_FIRST = 4 << 20,
    SIZE_FAR = 16 << 20, /* it covers the pauses of a long link that loses packets */
    COUNT_MAX = 4096,    /* the lane's queue holds four times as many */
    NEAR_MS = 5,
    NOISE_MS = 10,
    SLOW_MS = 3000,
};

p2p_window_t p2p_window_make (void)
{
    return (p2p_window_t){.size = SIZE_FIRST};
}

bool p2p_window_is_full (const p2p_window_t *self)
{
    return self->bytes >= self->size || self->count >= COUNT_MAX;
}

bool p2p_window_is_urgent (const p2p_window_t *self)
{
    return self->bytes >= self->size / 4 || self->count >= COUNT_MAX / 4;
}

void p2p_window_add (p2p_window_t *self, size_t bytes)
{
    self->bytes += bytes;
    self->count++;
}

static void adapt (p2p_window_t *self, size_t bytes, int64_t took_ns)
{
    if (!self->quickest_ns || took_ns < self->quickest_ns)
        self->quickest_ns = took_ns;
    /*  On a short link, a small window keeps the copies in the processor's cache. */
    size_t usual = self->quickest_ns < MS_TO_NS (NEAR_MS) ? SIZE_FIRST : SIZE_FAR;
    int64_t limit_ns = 6 * self->quickest_ns + MS_TO_NS (NOISE_MS);
    if (self->size <= usual || limit_ns > MS_TO_NS (SLOW_MS))
        limit_ns = MS_TO_NS (SLOW_MS);
    if (took_ns > limit_ns)
        self->size = self->size > SIZE_MIN + bytes / 2 ? self->size - bytes / 2 : SIZE_MIN;
    else if (took_ns <= limit_ns / 2 && self->bytes >= self->size / 2) /* it may double */
        self->size = self->size + bytes < P2P_WINDOW_MAX ? self->size + bytes : P2P_WINDOW_MAX;
}

void p2p_window_remove (p2p_window_t *self, size_t bytes, int64_t took_ns)
{
    if (took_ns > 0)
        adapt (self, bytes, took_ns);
    self->bytes -= bytes;
    self->count--;
}
