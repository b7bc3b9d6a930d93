/*  events - the operation that reads events */
#include "actors/gateway/api/handlers.h"

#include <string.h>

typedef struct {
    call_t *call;
    const event_query_t *query;
    unsigned topics; /* bit t: topic t */
    size_t room;
    bool failed;
} reading_t;

static int read_topics (call_t *call, const event_query_t *query, unsigned *ret_topics)
{
    const char *text = query->topic;
    *ret_topics = *text ? 0 : ~0u;
    while (*text) {
        char name[32];
        size_t size = strcspn (text, ",");
        snprintf (name, sizeof (name), "%.*s", (int)size, text);
        int topic = record_choice_value (&event_topic_choices, name);
        if (topic < 0)
            return nexus_error_set (
                &call->error, NEXUS_INVALID,
                "topic: expected job, rank, worker, master, anomaly, site or scaling, found \"%s\"",
                name);
        *ret_topics |= 1u << topic;
        text += size + (text[size] == ',');
    }
    return 0;
}

static event_t *add_event (reading_t *self)
{
    event_list_t *list = self->call->output;
    if (list->events.count == self->room) {
        event_t *items = arena_alloc (&self->call->arena, 2 * self->room * sizeof (*items));
        if (!items)
            return NULL;
        memcpy (items, list->events.items, self->room * sizeof (*items));
        list->events.items = items;
        self->room *= 2;
    }
    return &list->events.items[list->events.count++];
}

/*  Adds events until there are enough. Those with the same index come together. */
static bool read_event (void *context, slice_t key, slice_t value)
{
    (void)key;
    event_t event;
    reading_t *self = context;
    event_list_t *list = self->call->output;
    self->failed |= record_decode (&event_record, value.data, value.size, &self->call->arena,
                                   &event, &self->call->error) != 0;
    if (self->failed || (self->query->tail < 0 && list->events.count >= self->query->limit &&
                         event.index != list->next))
        return false;
    list->next = event.index;
    if (!(self->topics & 1u << event.topic) ||
        (*self->query->name && strcmp (self->query->name, event.name) != 0))
        return true;
    event_t *added = add_event (self);
    self->failed |= !added;
    if (added)
        *added = event;
    return added;
}

static int show_events (call_t *call)
{
    const event_query_t *query = call->input;
    event_list_t *list = call->output;
    reading_t reading = {.call = call, .query = query, .room = 64};
    uint64_t oldest = ledger_oldest_event (call->txn);
    if (read_topics (call, query, &reading.topics))
        return -1;
    if (query->tail < 0 && query->after && query->after + 1 < oldest)
        return nexus_error_set (&call->error, NEXUS_REMOVED,
                                "events after index %llu are not kept any more; the oldest one has "
                                "index %llu: begin with after=%llu",
                                (unsigned long long)query->after, (unsigned long long)oldest,
                                (unsigned long long)oldest - 1);
    list->events.items = arena_alloc (&call->arena, reading.room * sizeof (event_t));
    list->next = query->tail < 0 ? query->after : 0;
    ledger_key_t from = ledger_key_event (list->next + 1, 0);
    if (list->events.items)
        tables_each (call->txn, LEDGER_EVENTS, (slice_t){NULL, 0}, ledger_slice (&from), read_event,
                     &reading);
    if (!list->events.items || reading.failed)
        return call->error.code ? -1
                                : nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                                   "the events do not fit into memory");
    if (query->tail >= 0 && list->events.count > (size_t)query->tail) {
        list->events.items += list->events.count - (size_t)query->tail;
        list->events.count = (size_t)query->tail;
    }
    return 0;
}

int api_read_events (call_t *call)
{
    const event_query_t *query = call->input;
    return call_await_event (call, query->after, query->tail < 0 ? query->wait_ms : 0, show_events);
}
