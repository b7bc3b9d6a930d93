/*  refusal - tells the actor "anomalies" of a master about a key or a token that was refused */
#pragma once

#include "runtime/behaviour.h"

/* clang-format off */
#define REFUSAL(F) \
    F (STRING, address, _, .max = 63, .doc = "The numeric address from which they came.") \
    F (UINT, keys, _, .max = 4294967295, .doc = "Handshakes with an unknown key.") \
    F (UINT, tokens, _, .max = 4294967295, .doc = "Requests with a token or a certificate that is not valid.")
RECORD_DECLARE (refusal, REFUSAL)
/* clang-format on */

/*  Report one refusal. address: numeric; a space and a port may follow. Call them only on a
    master. */
void refusal_report_key (context_t *ctx, const char *address);
void refusal_report_token (context_t *ctx, const char *address);
