/*  part - what a shard has in each of its roles: its view, its rounds, and the way to one other shard */
#pragma once

#include "actors/aggregator/codec_auto.h"
#include "actors/aggregator/shard/givers.h"
#include "actors/aggregator/shard/leases.h"
#include "actors/aggregator/shard/shard.h"
#include "actors/aggregator/shard/store.h"
#include "actors/aggregator/uplink.h"

/*  The data of the timer at which rounds are polled. */
enum { PART_TIMER_ROUNDS };

/*  The process of a member, and the release that its pushes name. */
typedef struct {
    uint64_t member, incarnation, release;
} member_release_t;

/*  An open request for the chunk that an offer has named (first_saved.h). */
typedef struct {
    uint64_t correlation;
    message_t *offer;
} saved_fetch_t;

typedef struct {
    const shard_args_t *args;
    char job_id[64];
    uint64_t index;  /* of the shard or relay */
    uint64_t number; /* of the part */
    uint64_t start;  /* chosen at random */
    record_key_t node;
    arena_t arena; /* of the view */
    group_view_t view;
    const roster_t *roster; /* of all ranks of the view */
    const roster_t *other;  /* of the last other group that a round has needed; or NULL */
    member_release_t newest; /* of the members that have pushed, and still run; release 0: none */
    store_t store;
    spill_t *spill;      /* or NULL */
    nexus_error_t fault; /* why a spilled array is lost; all zero: none is */
    uint64_t given_back; /* store.versions when freed memory last went back to the system */
    log_t *log;
    leases_t leases;
    givers_t givers;
    const roster_t *givers_roster; /* whose members they have; or NULL */
    ARRAY (saved_fetch_t) saved_fetches;
    bool lacks_saved;      /* one of them has failed */
    uplink_t up;           /* of a relay: to the shard; else to the other copy */
    char shortage[200];    /* why that copy has no memory for a transfer; empty: it has */
    record_key_t dialled;  /* the node of that shard, if the lane connects to it */
    codec_auto_t encoding; /* on the way to other workers */
    ARRAY (const summand_t *) summands; /* scratch of compute_reduce */
    ARRAY (const void *) buffers;       /* the same */
    ARRAY (message_t *) sums; /* of a relay: adopted_sum items that wait for their round */
    profiler_t profiler;
    metric_t *pushes, *bytes_in, *bytes_out, *rounds, *held;
} part_t;

/*  Returns -1 with an error if the view has no such shard. The part must not move afterwards. */
int part_init (part_t *self, context_t *ctx, const shard_args_t *args, nexus_error_t *error);
void part_free (part_t *self);

/*  Takes over a view. Returns false if it is not newer, or not usable. Rounds keep their rosters:
    the caller regroups them. */
bool part_set_view (part_t *self, context_t *ctx, const group_view_t *view);
/*  Returns the members of the group with so many ranks. It is valid until the next call. */
const roster_t *part_roster (part_t *self, size_t ranks);
/*  Prepares a round for contributions. Returns false if there is no memory. */
bool part_enrol (part_t *self, const place_t *place);
/*  Returns whether members must contribute here: this is a relay, or the copy in use. */
bool part_is_used (const part_t *self);
/*  Returns the other copy; NULL if this is a relay, or the job has one copy of each part. */
const group_shard_t *part_other_copy (const part_t *self);

/*  Returns what is wrong with a round, or NULL. */
const char *part_check_round (const part_t *self, const round_terms_t *terms, uint64_t chunk);
/*  Returns the key of a message's sender. */
const record_key_t *part_sender (const part_t *self, const message_t *message);

/*  Sets the shard above, or the other copy. The lane finds its node by the key; the endpoint is for
    a lane whose directory does not know it. */
void part_set_peer (part_t *self, context_t *ctx, const shard_address_t *address,
                    const char *endpoint);
/*  Returns that shard. */
const uplink_peer_t *part_peer (const part_t *self);
/*  Returns the description of a worker in the view, or NULL. */
const group_host_t *part_find_host (const part_t *self, const record_key_t *node);
bool part_is_remote (const part_t *self, const record_key_t *node);
/*  Sends a message, and takes over the payload, which may be NULL. Sends nothing after a fault. */
void part_send (const part_t *self, context_t *ctx, const address_t *to, const record_t *kind,
                const void *body, payload_t *payload);
/*  Counts data that was sent to, or came from, a node. */
void part_count_traffic (part_t *self, const record_key_t *node, data_codec_t codec, size_t sent,
                         size_t received);
