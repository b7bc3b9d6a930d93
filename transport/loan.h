/*  loan - a payload in memory that its owner can take back at any time

    A link may hold a payload for as long as a peer stalls, but a call must give the program its tensor back when it
    ends. So a loan that ends early moves its bytes to a copy.

    Only the lender's thread may use payload->data, until the end of its turn. Other threads, and so links, read between
    loan_lock and loan_unlock. libzmq cannot do that, so it gets a copy.
*/
#pragma once

#include "runtime/message.h"

payload_t *loan_new (const void *data, size_t size);
/*  Releases the lender's reference. Afterwards nothing reads the lender's memory. */
void loan_end (payload_t **self_p);
/*  Returns whether others than the lender have references, so that loan_end would copy. */
bool loan_is_in_use (const payload_t *self);
bool payload_is_loan (const payload_t *payload);

/*  These three accept any payload. The first returns where its bytes were at first. */
const uint8_t *loan_origin (const payload_t *payload);
/*  Returns where the byte is now that was at `at` at first. Do not block before loan_unlock. */
const uint8_t *loan_lock (const payload_t *payload, const uint8_t *at);
void loan_unlock (const payload_t *payload);
