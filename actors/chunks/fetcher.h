/*  fetcher - fetches missing chunks from masters

    A master fetches from the other masters, a worker from any master. The fetcher asks one master
    after another until one sends the chunk. If some do not answer, a worker asks again for ten
    minutes: they may be restarting, or busy. It requests chunks ahead (window.h).

    The fetcher compares each chunk with its name, so the master need not. If they differ, it asks
    again with the check, which makes the master repair its copy.
*/
#pragma once

#include "actors/chunks/window.h"
#include "actors/protocol/messages/bundle.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"
#include "storage/chunk_store.h"

enum { FETCHER_WANTED_MAX = 128 };

/*  A wanted chunk. */
typedef struct {
    record_key_t name;
    record_key_t from;
    uint64_t correlation; /* of the request in progress; 0: none */
    int64_t asked_ns;
    size_t asked;     /* how many masters were asked */
    bool unreachable; /* one of them did not answer, and may have the chunk */
    bool paused;      /* until the next fetcher_expire */
    bool store;       /* false: its owner takes the bytes from the end of the fetch */
    bool damaged;     /* a master has sent wrong bytes */
} fetch_t;

typedef struct {
    chunk_store_t *store;
    const char *actor;            /* of the masters that is asked: "chunks" or "checkpoints" */
    bool local;                   /* the field of file_chunk_get */
    bool alone;                   /* there is no other master */
    ARRAY (record_key_t) masters; /* that are connected */
    size_t next_master;
    fetch_t wanted[FETCHER_WANTED_MAX]; /* oldest first */
    size_t wanted_count;
    window_t window;
    size_t open;         /* requests */
    int64_t progress_ns; /* when the last chunk came, or the first one was wanted */
    int64_t answer_ms;   /* how long the last chunk took, or was awaited */
    metric_t *bytes;
} fetcher_t;

/*  The end of a fetch. */
typedef struct {
    record_key_t name;
    nexus_error_t
        error; /* code NEXUS_OK: the chunk is stored. NEXUS_NOT_FOUND: no master has it. */
    record_bytes_t data; /* the checked chunk, even if it can't be stored; belongs to the reply */
} fetched_t;

void fetcher_init (fetcher_t *self, chunk_store_t *store, const char *actor, bool local,
                   context_t *ctx);
void fetcher_free (fetcher_t *self);

/*  Notes which masters are connected. */
void fetcher_take_peer (fetcher_t *self, context_t *ctx, const record_key_t *node, bool up);

/*  Starts to fetch a chunk, unless that is happening already. Returns false if too many chunks are
    wanted: try again after the next end of a fetch. */
bool fetcher_want (fetcher_t *self, context_t *ctx, const record_key_t *name);

/*  Does the same, but does not store the chunk. */
bool fetcher_want_data (fetcher_t *self, context_t *ctx, const record_key_t *name);

/*  Takes a reply. Returns false if it is not one of the fetcher's. If a fetch has ended, *ret_end
    says which and how; otherwise ret_end->name is zero. */
bool fetcher_take_reply (fetcher_t *self, context_t *ctx, const message_t *reply,
                         fetched_t *ret_end);
/*  Ends a fetch that has waited too long for a connection to any master. Returns false if there is
    none; then it continues with the fetches that are paused. Call it every second or so. */
bool fetcher_expire (fetcher_t *self, context_t *ctx, fetched_t *ret_end);
