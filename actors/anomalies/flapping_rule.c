/*  flapping_rule - finds a node that reconnects to this master more than 5 times an hour

    Each master counts for itself, because one break makes a node reconnect to all of them.
*/
#include "actors/anomalies/rules.h"

enum {
    RECONNECTS = 6,
    HOUR_MS = 3600000,
    BREAK_MS = 5000,     /* the connections of one process that end in this time are one break */
    FORGET_MINUTES = 120 /* a node that stays away */
};

typedef struct {
    bool known, up;
    uint64_t incarnation, rotations;
    int64_t left;                 /* the minute in which it disconnected */
    int64_t times_ms[RECONNECTS]; /* of its last reconnections, the newest first */
    bool restarts[RECONNECTS];
    size_t count;
} visitor_t;

/*  Operators restart masters, and masters replace connections to each other without a break. But a
    worker that keeps restarting loses its ranks each time. */
static bool is_reconnection (const visitor_t *node, const rules_connection_t *connection,
                             int64_t now_ms)
{
    if (!node->known || connection->expected || connection->rotations != node->rotations)
        return false;
    if (connection->incarnation != node->incarnation)
        return !connection->is_master;
    return !(connection->is_master && node->up) &&
           (!node->count || now_ms - node->times_ms[0] >= BREAK_MS);
}

static void count_reconnection (rules_t *self, visitor_t *node,
                                const rules_connection_t *connection, int64_t now_ms)
{
    memmove (node->times_ms + 1, node->times_ms, (RECONNECTS - 1) * sizeof *node->times_ms);
    memmove (node->restarts + 1, node->restarts, (RECONNECTS - 1) * sizeof *node->restarts);
    node->times_ms[0] = now_ms;
    node->restarts[0] = connection->incarnation != node->incarnation;
    node->count += node->count < RECONNECTS;
    int64_t span_ms = now_ms - node->times_ms[RECONNECTS - 1];
    if (node->count < RECONNECTS || span_ms >= HOUR_MS)
        return;
    int restarts = 0, minutes = (int)(span_ms / 60000) + 1;
    for (size_t i = 0; i < RECONNECTS; i++)
        restarts += node->restarts[i];
    rules_find (self, ANOMALY_FLAPPING, connection->name, "",
                "%s has reconnected to master %s %d times within %d minute%s. %s", connection->name,
                connection->master, RECONNECTS, minutes, minutes == 1 ? "" : "s",
                restarts > RECONNECTS / 2 ? "It keeps restarting: read its log"
                                          : "Check the network between the two");
}

void rules_note_connection (rules_t *self, const rules_connection_t *connection, int64_t now_ms)
{
    visitor_t *node = cases_upsert (&self->nodes, sizeof *node, RULES_CASES_MAX,
                                    CASE_KEY (connection->name, connection->is_master ? "m" : "w"));
    if (!node)
        return;
    if (connection->up) {
        if (is_reconnection (node, connection, now_ms))
            count_reconnection (self, node, connection, now_ms);
        node->known = true;
        node->incarnation = connection->incarnation;
        node->rotations = connection->rotations;
    }
    node->up = connection->up;
    node->left = self->minute;
}

void flapping_rule_end_minute (rules_t *self)
{
    for (size_t i = self->nodes.count; i-- > 0;) {
        const visitor_t *node = self->nodes.items[i].value;
        if (!node->up && self->minute - node->left > FORGET_MINUTES)
            cases_remove (&self->nodes, i);
    }
}
