/*  aggregators - says how many aggregators of a job are ready

    Counts the parts of the parameters, not their copies: a part is ready if one of its copies is.
*/
#pragma once

#include "actors/protocol/messages/api.h"

typedef struct {
    char text[240];
} aggregators_text_t;

/*  Returns "4/4 ready, each on 2 workers". */
aggregators_text_t aggregators_describe (const job_detail_t *detail);
/*  Says what they need for the model; "" if the model is unknown. */
aggregators_text_t aggregators_describe_memory (const job_detail_t *detail);

/*  Return a warning, or "": some aggregators of a job that runs have no second copy, or have it at
    another site. */
aggregators_text_t aggregators_warn_of_missing_copies (const job_detail_t *detail);
aggregators_text_t aggregators_warn_of_far_copies (const job_detail_t *detail);
