/*  codec_auto - chooses how data is encoded on the way to other workers

    Encoding loses precision, so it is only used where the network is too slow. The data link
    reports how busy its slow connections are, every 2 s (link_load). If sending without loss would
    take more than a fifth of the time, the choice is the codec with the least loss that does not;
    or else int4. When less loss would have been enough for half a minute, the choice goes back by
    one codec.

    Only connections that were full are known to be slow. So on a fast network the choice stays
    CODEC_NONE. Pure: no I/O, no clock.
*/
#pragma once

#include "actors/protocol/messages/data.h"
#include "actors/protocol/messages/profile.h"
#include "transport/link.h"

typedef struct {
    size_t level;         /* of the choice: 0 is without loss */
    unsigned used;        /* so many more reports are about data that can be encoded */
    unsigned calm;        /* reports in a row for which less loss is enough */
    uint64_t bytes_per_s; /* what the connections carry */
    unsigned percent;     /* of the time, for sending without loss; the highest since the choice */
} codec_auto_t;

/*  Returns how contributions to a round, and its result, are encoded on the way to other workers:
    as the terms say, or as chosen. Only sums and means of float32 are encoded; sums only if the
    terms say so. */
data_codec_t codec_auto_for (codec_auto_t *self, const round_terms_t *terms);
/*  Takes a report of the link. Returns true if the choice has changed. */
bool codec_auto_report (codec_auto_t *self, const link_load_t *load);
/*  Returns the choice: never CODEC_AUTO. */
data_codec_t codec_auto_choice (const codec_auto_t *self);
/*  Writes the choice and its reason, if there is something to tell. */
void codec_auto_describe (const codec_auto_t *self, exchange_profile_t *profile);
