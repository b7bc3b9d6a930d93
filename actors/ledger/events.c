/*  events - adds what has happened to the table "events" */
#include "actors/ledger/application.h"

#include <string.h>

int64_t application_time (const application_t *self)
{
    if (!self->record)
        return self->backlog->time_ms;
    for (size_t i = 0; i < self->record->field_count; i++)
        if (strcmp (self->record->fields[i].name, "time_ms") == 0)
            return *(const int64_t *)(const void *)((const char *)self->command +
                                                    self->record->fields[i].offset);
    return 0;
}

void application_add_event (application_t *self, event_topic_t topic, const char *name,
                            int64_t rank, const char *state, const char *message)
{
    const event_t event = {.index = self->index,
                           .time_ms = application_time (self),
                           .topic = (int)topic,
                           .name = name,
                           .rank = rank,
                           .state = state,
                           .message = application_clip (self, message ? message : "", 500)};
    application_put (self, LEDGER_EVENTS, ledger_key_event (self->index, self->events++),
                     &event_record, &event);
    if (self->events == 1)
        application_put_number (self, ledger_key_text (LEDGER_LAST_EVENT), self->index);
    if (tables_count (self->txn, LEDGER_EVENTS) <= EVENTS_MAX)
        return;
    application_erase_first (self, LEDGER_EVENTS, (slice_t){NULL, 0});
}
