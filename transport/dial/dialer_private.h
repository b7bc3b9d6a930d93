/*  dialer_private - what dialer.c uses. A file calls only those that come before it here. */
#pragma once

#include "runtime/planted.h"
#include "transport/dial/dialer.h"
#include "transport/resolve.h"

enum { UNLIKELY_MS = 10000 }; /* between two attempts on a way that will hardly work */

#define EMIT(self, ...) (*array_add (&(self)->actions) = (dial_action_t){.kind = __VA_ARGS__})

/*  ---- ways.c: which ways a round tries ---------------------------------------- */

/*  Returns whether several masters may answer at this endpoint. */
bool ways_is_shared (const dialer_t *self, const char *endpoint);
/*  Returns whether the peer was last reached at an endpoint of its own. Then it is probably down,
    and all its callers must not flood the other masters at a shared one. */
bool ways_has_own_endpoint (const dialer_t *self);
void ways_add_all (dialer_t *self);
/*  Adds the WebSocket to the door of a way that has connected, if that may help. */
void ways_add_websocket (dialer_t *self, const way_name_t *connected);

/*  ---- rounds.c: when it tries them -------------------------------------------- */

/*  Tries all ways until one wins, after this delay. Attempts that are running go on. */
void rounds_start (dialer_t *self, int64_t delay_ms);
/*  Tries each way once, down to that kind, and no door instead of a direct connection. Does nothing
    during a race of rounds_start. */
void rounds_start_once (dialer_t *self, way_kind_t worst);
void rounds_stop (dialer_t *self);
/*  Does what is due, and sets due_ms. */
void rounds_advance (dialer_t *self);
/*  Ends an attempt whose end libzmq has not reported in time. */
void rounds_expire (dialer_t *self);
void rounds_take_attempt (dialer_t *self, const dial_event_t *event);
void rounds_take_addresses (dialer_t *self, const dial_event_t *event);
void rounds_take_winner (dialer_t *self, const way_name_t *name);
