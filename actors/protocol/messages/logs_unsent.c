/*  logs_unsent - how many logs of a worker the masters lack */
#include "actors/protocol/messages/logs_unsent.h"

#define RECORD_SELF logs_unsent_t
RECORD_DEFINE (logs_unsent, 343, 0, "How many logs the masters lack.", LOGS_UNSENT)
#undef RECORD_SELF
