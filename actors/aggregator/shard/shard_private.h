/*  shard_private - what the files of the shard share

    shard.c            the actor: checks of a push, and the group's view
    shard_answers.c    what the members are told
    shard_series.c     the rounds that are open or kept, and their memory
    shard_rounds.c     what a push changes in a round
    shard_combined.c   contributions that ranks have added among themselves
    shard_compute.c    the result of a round
    shard_copy.c       keeps the other copy up to date
    shard_relay.c      forwards the sum of a relay's ranks
    shard_saved.c      the state on disk
*/
#pragma once

#include "actors/aggregator/codec_auto.h"
#include "actors/aggregator/level.h"
#include "actors/aggregator/profiler.h"
#include "actors/aggregator/shard/rendezvous.h"
#include "actors/aggregator/shard/shard.h"
#include "actors/aggregator/uplink.h"

enum {
    STEPS_MAX = 10,             /* of a series: those that are kept, and those that are open */
    STEPS_KEPT_MIN = 2,         /* a rank is at most one step behind the others */
    STEPS_KEPT_MAX = 8,         /* of small tensors */
    SMALL_STEP_BYTES = 1 << 20, /* results of a step that is small */
    SERIES_MAX = 16384,
    BLOCK_ROUNDS = 256, /* are allocated together, with the first push about one of them */
};

/*  A member's contribution to a round. */
typedef struct {
    payload_t *payload; /* or NULL */
    payload_t *late;    /* what came too late for an earlier round; or NULL */
    uint64_t ticket;
    uint64_t step; /* of the push */
    int64_t arrived_ns;
    double weight, late_weight;
    uint8_t codec, late_codec;
    bool present;
    bool is_announced; /* the member waits for others, to add with them (shard_combined.c) */
    bool has_base;
    bool missed;  /* the round was complete without it */
    bool is_lent; /* the payload is in the memory of the rank, which can change it */
} contribution_t;

typedef enum {
    ROUND_OPEN,
    ROUND_CLOSED, /* all have contributed; waits for the copy, or for the shard of a relay */
    ROUND_DONE
} round_state_t;

enum { HOLDER_COPY = UINT16_MAX }; /* the other copy of this shard */

/*  A chunk of a step. */
typedef struct {
    uint8_t state;
    uint8_t reduced_codec;
    uint8_t encoded_codec;
    bool is_change;  /* encoded is the change to the version before */
    bool restored;   /* the result was read from disk */
    bool combined;   /* the members have added their contributions themselves */
    uint16_t holder; /* a member that has the result, plus 1; HOLDER_COPY; 0: none is known */
    contribution_t *members; /* by lowest rank; NULL: none yet, or done */
    payload_t *reduced;      /* of a closed round: the sum, or the mean gradient */
    payload_t *result;       /* in the tensor's type; or NULL */
    payload_t *encoded;      /* the same for members on other workers; or NULL */
    uint64_t told;           /* bit n: the result was sent to the members n, n + 64, ... */
    uint64_t holder_ticket;
    double weight; /* of reduced */
    int64_t
        closed_ns; /* when the last contribution came; also those of other workers, if a relay knows it */
    int64_t
        due_ns; /* when a question is repeated; when a quorum is enough; when a closed round is done
                       without the copy */
} round_t;

/*  A step of a series. */
typedef struct {
    round_terms_t terms;
    arena_t arena;     /* of terms and fault */
    const char *fault; /* how the ranks' calls differ; NULL: they agree */
    int64_t fault_ns;  /* when that is forgotten, so that the calls can be repeated */
    size_t count;      /* chunks of this part */
    size_t done;       /* of them */
    uint64_t bytes;    /* of their results */
    round_t *blocks[]; /* by chunk / parts / BLOCK_ROUNDS; NULL: no push was about them */
} step_t;

/*  What a chunk of parameters has beyond the parameters themselves. */
typedef struct {
    float *state;       /* of the optimizer; NULL: all 0 */
    size_t state_count; /* floats */
    float *residual;    /* what encoded results have lost so far; NULL: nothing */
    size_t residual_count;
    float *sum_residual; /* the same of round->reduced */
    size_t sum_residual_count;
    uint64_t copied;   /* the step that the other copy has, plus 1 */
    bool has_base;     /* it has the parameters of the version before */
    bool copying;      /* it is on its way there */
    uint64_t *counted; /* with a quorum: the last step of each member that counts; NULL: none */
} slot_t;

/*  Most blocks of a series are empty if a rank only claims that its tensor is large. */
typedef struct {
    ARRAY (slot_t) slots;
} slot_block_t;

/*  The rounds of one operation on one tensor. */
typedef struct {
    uint64_t hash; /* of operation and tensor */
    int operation;
    char tensor[TENSOR_NAME_MAX + 1];
    ARRAY (slot_block_t) blocks; /* by chunk / parts / BLOCK_ROUNDS */
    step_t *steps[STEPS_MAX];    /* ascending */
    size_t step_count;
    tensor_rounds_t rounds;
} series_t;

typedef struct {
    const shard_args_t *args;
    char job_id[64];
    uint64_t index, part, generation, start;
    bool ready;
    arena_t arena; /* of the view */
    group_view_t view;
    size_t world, parts;
    member_t *members;    /* by lowest rank */
    bool *marks;          /* world; scratch */
    const void **buffers; /* world; scratch */
    ARRAY (series_t *) series;
    uint64_t bytes, bytes_max;
    uplink_t up;             /* of a relay: to the shard; else to the other copy */
    record_key_t dialled;    /* the node of that shard, if the lane connects to it */
    bool in_use;             /* by the last view; false: a relay, or the other copy is */
    rendezvous_t rendezvous; /* of the relay for part 0 of a worker */
    codec_auto_t encoding;   /* on the way to other workers */
    bool keeps_steps;        /* while a function goes through all steps */
    bool copy_is_silent;     /* it has not answered in time: rounds do not wait for it */
    bool copy_is_complete;   /* it was told that it has everything */
    profiler_t profiler;
    int64_t profile_at; /* when the agent got the last measurement */
    state_file_t *file; /* where the state is saved; NULL: nowhere */
    bool reads;         /* the saved state is not there yet */
    bool has_saved;     /* the parameters are those that were saved */
    bool changed;       /* since then */
    bool claims;        /* the other copy was asked whether it is further */
    bool alone;         /* there is no other copy (yet) */
    int64_t wait_ns;    /* when this shard does not wait for it any more */
    uint64_t progress;  /* of the saved state: higher is newer */
    metric_t *pushes, *bytes_in, *bytes_out, *rounds, *held;
} shard_actor_t;

/*  A chunk of a series, as functions pass it on. */
typedef struct {
    series_t *series;
    step_t *step;
    size_t local; /* chunk / parts */
    round_t *round;
} place_t;

/*  ---- shard.c ------------------------------------------------------------------------------ */

/*  Returns what is wrong with the round of a push, or NULL. */
const char *shard_find_fault (const shard_actor_t *self, const chunk_push_t *push);

/*  Tells the aggregator that this shard can serve. */
void shard_become_ready (shard_actor_t *self, context_t *ctx);
/*  Sets the shard above, or the other copy. The lane finds its node by the key; the endpoint is for
    a lane whose directory does not know it. */
void shard_set_peer (shard_actor_t *self, context_t *ctx, const shard_address_t *address,
                     const char *endpoint);

/*  Counts data that was sent to, or came from, a node. */
void shard_count_traffic (shard_actor_t *self, context_t *ctx, const record_key_t *node,
                          data_codec_t codec, size_t sent, size_t received);

/*  ---- shard_answers.c ------------------------------------------------------------------- */

/*  Answers a push, without a payload. The sender is the one of the message. */
void shard_answer (shard_actor_t *self, context_t *ctx, const message_t *message,
                   const chunk_push_t *push, chunk_status_t status, const char *text);
/*  Counts a push that was refused, in nexus_aggregator_refused_total{reason}. */
void shard_count_refused (context_t *ctx, const char *reason);
void shard_refuse (shard_actor_t *self, context_t *ctx, const message_t *message,
                   const chunk_push_t *push, const char *reason, nexus_code_t code,
                   const char *format, ...) __attribute__ ((format (printf, 7, 8)));
/*  Sends the result of a round to a member. */
void shard_deliver (shard_actor_t *self, context_t *ctx, const place_t *place, size_t member,
                    const contribution_t *to);
/*  Passes an answer of the shard on to a rank of this relay. */
void shard_pass_on (shard_actor_t *self, context_t *ctx, size_t member, uint64_t ticket,
                    const chunk_result_t *answer, payload_t *payload);
/*  Refuses the contributions of all members to a round, and forgets them. */
void shard_refuse_round (shard_actor_t *self, context_t *ctx, round_t *round, nexus_code_t code,
                         const char *text);
/*  Drops combined contributions (shard_combined.c), and tells their members to contribute alone. */
void shard_divide_round (shard_actor_t *self, context_t *ctx, round_t *round);
/*  Asks the member that holds a result for it. */
void shard_want (shard_actor_t *self, context_t *ctx, round_t *round);
/*  Tells all members and the other copy that this shard has started. */
void shard_say_hello (shard_actor_t *self, context_t *ctx);
/*  Writes "ranks 2, 3": those that have not contributed. Of a relay's ranks, some may have. */
void shard_list_missing (const shard_actor_t *self, const round_t *round, char text[200]);

/*  ---- shard_series.c --------------------------------------------------------------------- */

/*  Counts bytes of memory. Returns false if that is more than the shard may have. */
bool shard_take (shard_actor_t *self, uint64_t size);
void shard_give (shard_actor_t *self, uint64_t size);
/*  Finds the place of a push; creates it if create is set. Returns false if there is none; with an
    error if it cannot be created. */
bool shard_find (shard_actor_t *self, const round_terms_t *terms, uint64_t chunk, bool create,
                 place_t *ret_place, nexus_error_t *error);
/*  Returns the rounds of an operation on a tensor, or NULL. */
series_t *shard_find_series (const shard_actor_t *self, const round_terms_t *terms);
/*  Returns the step of a series, or NULL. */
step_t *series_find_step (const series_t *series, uint64_t step);
/*  Returns a round, or NULL if no push was about it. */
round_t *step_find_round (const step_t *step, size_t local);
/*  Returns the first such round from *local on, and sets *local to it; or NULL. */
round_t *step_next_round (const step_t *step, size_t *local);
/*  Finds the newest result of a chunk. */
bool series_find_newest (series_t *series, size_t local, place_t *ret_place);
/*  Returns the slot of a chunk. */
slot_t *series_slot (series_t *series, size_t local);
/*  Returns the first slot from *local on, and sets *local to it; or NULL. */
slot_t *series_next_slot (const series_t *series, size_t *local);
void slot_free_floats (slot_t *self);
/*  Returns the parameters before this update, or NULL if they are not kept here. */
const payload_t *series_find_base (const place_t *place);
/*  Removes steps that are no longer needed. */
void series_trim (shard_actor_t *self, context_t *ctx, series_t *series);
/*  With a quorum: notes that no contribution of this member up to that step may count again. */
void series_count (shard_actor_t *self, series_t *series, size_t local, size_t member,
                   uint64_t step);
void contribution_clear (shard_actor_t *self, contribution_t *contribution);
void round_clear_members (shard_actor_t *self, round_t *round);
void shard_free_series (shard_actor_t *self);
/*  Frees all parameters. */
void shard_free_updates (shard_actor_t *self);
/*  Frees what was read from disk of a chunk, if no update has followed. */
void series_drop_restored (shard_actor_t *self, series_t *series, size_t local);

/*  ---- shard_rounds.c ---------------------------------------------------------------------- */

/*  Handles a push of a member whose identity is checked. */
void shard_take_push (shard_actor_t *self, context_t *ctx, const message_t *message,
                      const chunk_push_t *push, payload_t *payload);
/*  Handles a push of the other copy about a result that it has. */
void shard_take_from_copy (shard_actor_t *self, context_t *ctx, const message_t *message,
                           const chunk_push_t *push);
/*  Closes the round if all members have contributed. */
void shard_advance (shard_actor_t *self, context_t *ctx, const place_t *place);
/*  Ends the round: takes over a reference to its result, and sends it to the members. The place is
    not valid afterwards. */
void shard_finish (shard_actor_t *self, context_t *ctx, const place_t *place, payload_t *result);
/*  Ends a closed round with the result that it has. */
void shard_finish_closed (shard_actor_t *self, context_t *ctx, const place_t *place);
/*  Drops the contributions of marked members. */
void shard_drop_marked (shard_actor_t *self, context_t *ctx);
/*  Takes back what a relay has sent, in all rounds without a result, because other ranks belong to it
    now. Drops combined contributions. */
void shard_reopen (shard_actor_t *self, context_t *ctx);
void shard_advance_all (shard_actor_t *self, context_t *ctx);
/*  Looks for rounds whose time has come. */
void shard_check_rounds (shard_actor_t *self, context_t *ctx);

/*  ---- shard_combined.c --------------------------------------------------------------------- */

/*  Returns whether a contribution to an open round, or a question about it, fits the contributions that
    the round has. If not, the member was told to contribute alone. A contribution of a single member replaces combined ones. */
bool combined_check_push (shard_actor_t *self, context_t *ctx, const message_t *message,
                          const chunk_push_t *push, const place_t *place);
/*  Tells the ranks when they add their contributions. */
void combined_set_members (shard_actor_t *self, context_t *ctx);
void combined_take_offer (shard_actor_t *self, context_t *ctx, const message_t *message,
                          const sum_offer_t *offer);
/*  Returns whether the members have sent one sum. If not, the round was refused. */
bool combined_check_sum (shard_actor_t *self, context_t *ctx, const place_t *place);

/*  ---- shard_compute.c ----------------------------------------------------------------------- */

/*  Returns what the rank has sent whose data all get, or NULL. */
payload_t *shard_find_data (const shard_actor_t *self, const place_t *place);
/*  Returns the elements of a round's chunk. */
size_t shard_count (const shard_actor_t *self, const place_t *place);
/*  Allocates memory for a result: shared with the ranks of this machine, if possible. */
payload_t *shard_allocate (shard_actor_t *self, size_t size, uint8_t **ret_data);
/*  Returns the codec for what all ranks' gradients have led to. It is int4 instead of top_k: a
    result has few zeros, above all with momentum, so top_k would delay most of it by a hundred
    steps. */
data_codec_t shard_result_codec (data_codec_t codec);
/*  Returns how data of a round is encoded for other workers; CODEC_NONE: not at all. */
data_codec_t shard_choose_codec (shard_actor_t *self, const round_terms_t *terms);
/*  Returns the type of the elements in a contribution that is not encoded. */
data_type_t shard_contribution_type (const round_terms_t *terms);
/*  Returns what is wrong with a contribution to a chunk of that many elements, or with a result of
    it; NULL if nothing is. */
const char *shard_check_payload (const round_terms_t *terms, size_t count, data_codec_t codec,
                                 const payload_t *payload, bool is_result);
/*  Reduces the contributions to round->reduced, in the accumulator type. For a relay, that is a
    sum; else also means are complete. */
void shard_reduce (shard_actor_t *self, const place_t *place);
/*  Encodes round->reduced, and keeps what that loses for the next round. sender: a number that no
    other sender of this chunk uses, so that they round independently. */
void shard_encode_reduced (shard_actor_t *self, const place_t *place, data_codec_t codec,
                           uint64_t sender);
/*  Returns the result of a collective, from round->reduced. */
payload_t *shard_collect (shard_actor_t *self, const place_t *place);
/*  Returns the next version of the parameters, from the last one and the mean gradient in
    round->reduced. */
payload_t *shard_update (shard_actor_t *self, const place_t *place, const payload_t *parameters,
                         data_codec_t codec);
/*  Returns a payload as a result in the tensor's type, in memory that the ranks of this machine can
    read. base: the version before, if the payload is a change to it; else NULL. NULL if the payload
    is not valid. */
payload_t *shard_decode (shard_actor_t *self, const place_t *place, data_codec_t codec,
                         payload_t *payload, const payload_t *base);

/*  ---- shard_copy.c and shard_relay.c --------------------------------------------------------- */

/*  Returns whether there is another copy of this shard. */
bool copy_exists (const shard_actor_t *self);
/*  Encodes the mean gradient of a round if the network to the other copy is slow. Both copies apply
    what that decodes. */
void copy_encode_round (shard_actor_t *self, const context_t *ctx, const place_t *place);
/*  Sends the mean gradient of a round to the other copy. Returns false if the round need not wait
    for the answer. */
bool copy_send_round (shard_actor_t *self, context_t *ctx, const place_t *place);
/*  Sends the other copy what it lacks. */
void copy_pump (shard_actor_t *self, context_t *ctx);
/*  Handles a push of the other copy. */
void copy_receive (shard_actor_t *self, context_t *ctx, const message_t *message,
                   const chunk_push_t *push);
void copy_set_view (shard_actor_t *self, context_t *ctx);
/*  Takes over the state of a chunk: the parameters, then the optimizer's state, then the residual.
    Returns false if its size is wrong. */
bool copy_take_state (shard_actor_t *self, context_t *ctx, const round_terms_t *terms,
                      const payload_t *payload, const place_t *place);
extern const uplink_events_t copy_events;

/*  Sends the sum of a round to the shard. */
void relay_send_round (shard_actor_t *self, context_t *ctx, const place_t *place);
/*  Takes a round back whose contributions have changed. */
void relay_take_back (shard_actor_t *self, const place_t *place);
/*  Passes a question for parameters on to the shard. */
void relay_send_read (shard_actor_t *self, context_t *ctx, const message_t *message,
                      const chunk_push_t *push);
/*  Tells the shard that the calls of this relay's ranks differ. */
void relay_send_fault (shard_actor_t *self, context_t *ctx, const place_t *place);
/*  Tells the shard that this relay has a result. */
void relay_offer (shard_actor_t *self, context_t *ctx, const place_t *place);
/*  Asks the shard whether it has the result of a round already. Some ranks of this relay may have
    got it there, before the relay existed. */
void relay_ask_for_round (shard_actor_t *self, context_t *ctx, const place_t *place);
void relay_set_view (shard_actor_t *self, context_t *ctx, const level_t *level);
extern const uplink_events_t relay_events;

/*  ---- shard_saved.c -------------------------------------------------------------------------- */

void saved_start (shard_actor_t *self);
/*  Takes over the saved state when it has been read. */
void saved_tick (shard_actor_t *self, context_t *ctx);
/*  Becomes ready if no other copy can have newer state. */
void saved_decide (shard_actor_t *self, context_t *ctx);
/*  Handles the question of the other copy whether it is further than this one. */
void saved_take_claim (shard_actor_t *self, context_t *ctx, const message_t *message,
                       const chunk_push_t *push);
/*  Forgets what was read: the other copy has newer state. */
void saved_drop (shard_actor_t *self);
/*  Saves the state. Only shard_free_series may follow. */
void saved_stop (shard_actor_t *self);
