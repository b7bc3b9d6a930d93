/*  answers - what the members and the other copy are told */
#pragma once

#include "actors/aggregator/shard/part.h"

/*  A message that gets an answer. */
typedef struct {
    const message_t *message;
    uint64_t ticket;
    uint64_t step;
} question_t;

/*  Answers without a payload. text may be NULL. */
void answer_status (part_t *self, context_t *ctx, const question_t *question, chunk_status_t status,
                    const char *text);
/*  Answers "pending" with an error that may pass, so the sender tries again. */
void answer_postpone (part_t *self, context_t *ctx, const question_t *question,
                      const nexus_error_t *error);
/*  Counts a push that was refused, in nexus_aggregator_refused_total{reason}. */
void answer_count_refused (context_t *ctx, const char *reason);
void answer_refuse (part_t *self, context_t *ctx, const question_t *question, const char *reason,
                    nexus_code_t code, const char *format, ...)
    __attribute__ ((format (printf, 6, 7)));
/*  Answers that the round waits, and for whom. */
void answer_pending (part_t *self, context_t *ctx, const question_t *question,
                     const place_t *place);

/*  Sends a member a result, and sets the fields that name this shard. A rank of this machine reads the
    payload where it is, if it can. The caller keeps its reference. */
void answer_member (part_t *self, context_t *ctx, size_t member, const chunk_result_t *answer,
                    payload_t *payload);
/*  Sends it to the member's collector instead, if there is one. */
void answer_collector (part_t *self, context_t *ctx, size_t member, const chunk_result_t *answer,
                       payload_t *payload);
/*  Sends the result of a round to a member. */
void answer_deliver (part_t *self, context_t *ctx, const place_t *place, size_t member,
                     const contribution_t *to);
/*  Passes an answer of the shard on to a rank of this relay. */
void answer_pass_on (part_t *self, context_t *ctx, size_t member, uint64_t ticket,
                     const chunk_result_t *answer, payload_t *payload);
/*  Ends a round with round->result, and sends that to the members. The place is not valid afterwards.
    Returns the chunk in the next update, which may have waited for these parameters; or none. */
place_t answer_finish_round (part_t *self, context_t *ctx, const place_t *place);
/*  Refuses the contributions of all members to an open round, and forgets them. */
void answer_refuse_round (part_t *self, context_t *ctx, round_t *round, nexus_code_t code,
                          const char *text);
/*  Drops combined contributions, and tells their members to contribute alone. */
void answer_divide_round (part_t *self, context_t *ctx, round_t *round);

/*  Asks the one that holds a result for it, if there is one. */
void answer_want (part_t *self, context_t *ctx, round_t *round);
/*  Tells all members and the other copy that this shard has started. */
void answer_hello (part_t *self, context_t *ctx);
