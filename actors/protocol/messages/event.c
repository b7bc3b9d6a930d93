/*  event - defines the record of an event */
#include "actors/protocol/messages/event.h"

/* clang-format off */
RECORD_ENUM_DEFINE (event_topic, EVENT_TOPICS)
#define RECORD_SELF event_t
RECORD_DEFINE (event, 0, 0, "What has happened.", EVENT)
#undef RECORD_SELF
/* clang-format on */
