/*  model_transfer - how far a rank is while its model travels */
#include "actors/protocol/messages/model_transfer.h"

#include "runtime/record/units.h"

#include <stdio.h>

/* clang-format off */
#define RECORD_SELF model_transfer_t
RECORD_DEFINE (model_transfer, 0, 0, "A rank gets the model, catches up with it, or gives it to the aggregators.", MODEL_TRANSFER)
#undef RECORD_SELF
/* clang-format on */

model_transfer_text_t model_transfer_describe (const model_transfer_t *self)
{
    model_transfer_text_t out;
    const figure_t done = figure_bytes (self->bytes_done), total = figure_bytes (self->bytes_total);
    const int64_t seconds = (int64_t)(self->left_ms + 999) / 1000;
    if (seconds)
        snprintf (out.text, sizeof (out.text), "%s of %s, %s left", done.text, total.text,
                  figure_duration (1000 * seconds).text);
    else
        snprintf (out.text, sizeof (out.text), "%s of %s", done.text, total.text);
    return out;
}
