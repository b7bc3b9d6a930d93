/*  admission - whether a contribution may count: its terms, its payload and its numbers

    Functions only judge. The caller answers.
*/
#pragma once

#include "actors/aggregator/shard/part.h"

/*  Returns false, and writes why, if the rank does not mean the same as those that have contributed
    to the step before, or has other parameters than the group. */
bool admission_check_terms (part_t *self, const place_t *place, const chunk_push_t *push,
                            char text[300]);

/*  Makes the summand of a push, with a reference to its payload: without NaN, if the job wants
    that. Returns NULL; or the reason for nexus_aggregator_refused_total, with an error. */
const char *admission_accept (const part_t *part, const place_t *place, const chunk_push_t *push,
                              payload_t *payload, summand_t *ret_summand, nexus_error_t *error);
/*  Copies the payload of a summand if it is in the memory of a rank, which changes it after the
    answer. */
void admission_own (const part_t *part, const place_t *place, summand_t *summand);
