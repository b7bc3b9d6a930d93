/*  window - how much a rank may have on its way to one worker

    A window that is too small leaves a long link idle. One that is too large costs memory, and lets
    parcels wait in the lane until it drops them. So the window grows while it is the limit and parcels
    take little longer than the quickest one, and shrinks when they take much longer. It does not
    control congestion: TCP does that.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { P2P_WINDOW_MAX = 256 << 20 };

typedef struct {
    size_t size;         /* bytes */
    size_t bytes, count; /* of the parcels on their way */
    int64_t quickest_ns; /* the shortest time until a receipt; 0: there was none */
} p2p_window_t;

p2p_window_t p2p_window_make (void);
bool p2p_window_is_full (const p2p_window_t *self);
/*  Returns true if so much is on its way that receipts should not wait. */
bool p2p_window_is_urgent (const p2p_window_t *self);
void p2p_window_add (p2p_window_t *self, size_t bytes);
/*  Removes a parcel. took_ns: the time until its receipt; 0: not known. */
void p2p_window_remove (p2p_window_t *self, size_t bytes, int64_t took_ns);
