/*  race - when to try which way to a peer

    A caller starts one way every 250 ms, and keeps the first that shows the right key (as in RFC
    8305). Direct ways come first. These are pure functions over a table of ways.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/record/record.h"

enum { ENDPOINTS_MAX = 16, RACE_WAYS_MAX = 64, RACE_STEP_MS = 250, RACE_DETOUR_MS = 500 };

typedef struct {
    char items[ENDPOINTS_MAX][256];
    size_t count;
} endpoints_t;

/*  From the best to the worst. */
typedef enum { WAY_DIRECT, WAY_PROXY, WAY_DETOUR, WAY_WEBSOCKET } way_kind_t;

typedef enum { WAY_WAITING, WAY_CONNECTING, WAY_HANDSHAKE, WAY_FAILED } way_state_t;

typedef struct {
    way_kind_t kind;
    char endpoint[256]; /* as it was given: tcp://HOST:PORT, or https://HOST:PORT for a door */
    char address[80];   /* tcp://ADDRESS:PORT; empty while the host is a name */
} way_name_t;

typedef struct {
    way_name_t name;
    bool worked; /* for the last connection */
    bool is_private;
    way_state_t state;
    int64_t started_ms, connected_ms;
    size_t credential; /* which one of the peer it tries */
} race_way_t;

typedef ARRAY (race_way_t) ways_t;

typedef struct {
    race_way_t *way; /* the next one to start; NULL: none is waiting */
    int64_t wait_ms; /* until then; 0: start it now */
} race_next_t;

void endpoints_set (endpoints_t *self, const record_strings_t *endpoints);
bool endpoints_have (const endpoints_t *self, const char *endpoint);
/*  Makes a way that waits. address is NULL, or what the name of the endpoint stands for. */
race_way_t race_way_make (way_kind_t kind, const char *endpoint, const char *address);
/*  Returns whether both lead to the same place in the same manner. */
bool way_name_equal (const way_name_t *a, const way_name_t *b);
bool way_is_running (const race_way_t *way);
bool way_needs_lookup (const way_name_t *name);

race_way_t *race_find (const ways_t *ways, const way_name_t *name);
/*  Inserts a way at this index. Returns false if the table has it already, or is full. */
bool race_insert (ways_t *ways, size_t index, const race_way_t *way);
/*  Removes all ways that are not running. */
void race_sweep (ways_t *ways);
size_t race_count (const ways_t *ways, way_state_t state);

/*  Chooses the next way: the one that has worked, then by kind, private addresses first. It starts
    at once if no other one is running. A way in its handshake holds it back for some round trips. */
race_next_t race_next (const ways_t *ways, int64_t now_ms);

/*  Returns the time from the start of a round, the first being 0, to the start of the next. It is
    partly random, so that nodes which lost the same peer do not all connect at the same moment. */
int64_t race_pause_ms (unsigned round, bool rejected, uint64_t random);
/*  Returns how long a connection stays on a worse way before better ones are tried again. */
int64_t race_retry_ms (unsigned tries);
