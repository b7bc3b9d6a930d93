/*  overtaking - which messages of the data plane need not wait behind tensors */
#pragma once

#include "runtime/message.h"

/*  Returns whether a message may arrive before those that were sent earlier: link_config_t.overtakes.
    Such messages keep their order among themselves. */
bool message_may_overtake (const message_t *message);
