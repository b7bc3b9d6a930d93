/*  model_transfer - how far a rank is while its model travels */
#pragma once

#include "runtime/record/record.h"

/* clang-format off */
#define MODEL_TRANSFER(F) \
    F (UINT, bytes_done, _, .since = 5, .unit = "bytes", .doc = "So much of the model has arrived, counted without encoding.") \
    F (UINT, bytes_total, _, .since = 5, .unit = "bytes", .doc = "So much must arrive; 0: there is no transfer.") \
    F (UINT, left_ms, _, .since = 5, .unit = "ms", .max = 31536000000, .doc = "The time for the rest, at the rate so far; 0: not known yet.")
RECORD_DECLARE (model_transfer, MODEL_TRANSFER)
/* clang-format on */

#define MODEL_TRANSFER_LEFT_MS_MAX UINT64_C (31536000000)

typedef struct {
    char text[120];
} model_transfer_text_t;

/*  Returns "12.0 MiB of 95.4 MiB, 40 s left". */
model_transfer_text_t model_transfer_describe (const model_transfer_t *self);
