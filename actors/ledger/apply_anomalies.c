/*  apply_anomalies - commands that record anomalies and the networks of nodes */
#include "actors/ledger/commands.h"
#include "actors/protocol/tables/anomaly.h"

enum { ORPHANS_MAX = 64 }; /* rows of removed nodes in "networks" */

/*  ---- anomalies -------------------------------------------------------------------------- */

/*  The table while a command adds to it. */
typedef struct {
    application_t *application;
    int64_t time_ms, clock_ms;
    ARRAY (finding_t) recent; /* of the last ANOMALY_REPEAT_MS */
    bool read;
    uint64_t added;
} history_t;

static void read_history (history_t *self)
{
    application_t *application = self->application;
    void *rows = NULL;
    size_t count = 0;
    self->read = true;
    self->clock_ms = application_clock (application, self->clock_ms);
    if (!application->fatal && ledger_list (application->txn, LEDGER_ANOMALIES, NULL, NULL, 0,
                                            &application->arena, &rows, &count, application->error))
        application->fatal = true;
    for (size_t i = 0; i < count && !application->fatal; i++) {
        const finding_t *row = (const finding_t *)rows + i;
        if (self->clock_ms - row->clock_ms < ANOMALY_REPEAT_MS)
            *array_add (&self->recent) = *row;
    }
}

static void store (history_t *self, finding_t finding, bool last)
{
    application_t *application = self->application;
    const anomaly_t *anomaly = &finding.anomaly;
    ledger_key_t counter = anomaly_counter_key (anomaly->rule);
    const char *message = arena_printf (
        &application->arena, "%s%s", application_clip (application, anomaly->message, 440),
        last ? ". This rule has reached its limit for an hour" : "");
    if (!message)
        return;
    application_put_number (application, counter, application_number (application, counter) + 1);
    finding.anomaly.message = message;
    finding.anomaly.time_ms = self->time_ms;
    finding.clock_ms = self->clock_ms;
    *array_add (&self->recent) = finding;
    application_put (application, LEDGER_ANOMALIES,
                     ledger_key_event (application->index, self->added++), &finding_record,
                     &finding);
    application_add_event (application, EVENT_ANOMALY, anomaly->subject, -1, anomaly->rule,
                           anomaly->message);
    if (tables_count (application->txn, LEDGER_ANOMALIES) <= ANOMALIES_MAX)
        return;
    application_erase_first (application, LEDGER_ANOMALIES, (slice_t){NULL, 0});
}

/*  The limit for each rule keeps many addresses from pushing other events out of the ledger. */
static void raise_once (history_t *self, const finding_t *finding)
{
    const anomaly_t *anomaly = &finding->anomaly;
    size_t of_rule = 0;
    if (!self->read)
        read_history (self);
    for (size_t i = 0; i < self->recent.count; i++) {
        const finding_t *other = &self->recent.items[i];
        if (strcmp (other->anomaly.rule, anomaly->rule) != 0)
            continue;
        if (strcmp (other->anomaly.subject, anomaly->subject) == 0 &&
            strcmp (other->detail, finding->detail) == 0)
            return;
        of_rule++;
    }
    if (of_rule < ANOMALIES_PER_RULE_MAX)
        store (self, *finding, of_rule + 1 == ANOMALIES_PER_RULE_MAX);
}

int apply_raise_anomalies (application_t *self, const void *body)
{
    const raise_anomalies_t *command = body;
    history_t history = {self, command->time_ms, command->clock_ms};
    for (size_t i = 0; i < command->findings.count; i++)
        raise_once (&history, &command->findings.items[i]);
    array_free (&history.recent);
    return 0;
}

/*  ---- networks --------------------------------------------------------------------------- */

/*  Returns the name of a node, in self->scratch, or NULL if it is no member. */
static const char *find_name (application_t *self, const record_key_t *node)
{
    union {
        worker_t worker;
        master_t master;
        plugin_key_t plugin;
    } row;
    ledger_key_t key = ledger_key_node (node);
    return application_get (self, LEDGER_WORKERS, key, &row)   ? row.worker.name
           : application_get (self, LEDGER_MASTERS, key, &row) ? row.master.name
           : application_get (self, LEDGER_PLUGINS, key, &row) ? row.plugin.name
                                                               : NULL;
}

typedef ARRAY (record_key_t) keys_t;

static bool add_key (void *context, slice_t key, slice_t value)
{
    (void)value;
    keys_t *keys = context;
    if (key.size == sizeof (record_key_t))
        memcpy (array_add (keys), key.data, key.size);
    return true;
}

static void erase_orphans (application_t *self)
{
    keys_t keys = {0};
    if (tables_count (self->txn, LEDGER_NETWORKS) <=
        tables_count (self->txn, LEDGER_WORKERS) + tables_count (self->txn, LEDGER_MASTERS) +
            tables_count (self->txn, LEDGER_PLUGINS) + ORPHANS_MAX)
        return;
    tables_each (self->txn, LEDGER_NETWORKS, (slice_t){NULL, 0}, (slice_t){NULL, 0}, add_key,
                 &keys);
    for (size_t i = 0; i < keys.count; i++)
        if (!find_name (self, &keys.items[i]))
            application_erase (self, LEDGER_NETWORKS, ledger_key_node (&keys.items[i]));
    array_free (&keys);
}

/*  Appends a text that the list lacks. A full list loses its first one. */
static void remember (application_t *self, record_strings_t *list, const char *text, size_t max)
{
    const char **items = arena_alloc (&self->scratch, (list->count + 1) * sizeof *items);
    if (!items || record_strings_has (list, text))
        return;
    size_t count = 0;
    for (size_t i = list->count >= max; i < list->count; i++)
        items[count++] = list->items[i];
    items[count++] = text;
    *list = (record_strings_t){items, count};
}

static void raise_new_place (history_t *history, const char *name, const sighting_t *sighting,
                             const char *before)
{
    application_t *self = history->application;
    const char *message = arena_printf (
        &self->arena,
        "the key of %s has connected from %s, in the network %s, which is new for it; before: %s. "
        "If its machine has not moved, someone else has its key: remove %s from the cluster",
        name, sighting->address, sighting->network, before, name);
    if (message)
        raise_once (history, &(finding_t){.anomaly = {.rule = record_choice_name (
                                                          &anomaly_rule_choices, ANOMALY_NEW_PLACE),
                                                      .subject = name,
                                                      .message = message},
                                          .detail = sighting->network});
}

static void note_network (history_t *history, const char *master, const sighting_t *sighting)
{
    application_t *self = history->application;
    const char *name = find_name (self, &sighting->node);
    known_networks_t known;
    if (!name)
        return;
    if (!application_get (self, LEDGER_NETWORKS, ledger_key_node (&sighting->node), &known))
        known = (known_networks_t){.networks.count = 0};
    if (known.networks.count && record_strings_has (&known.masters, master) &&
        !record_strings_has (&known.networks, sighting->network))
        raise_new_place (history, name, sighting, known.networks.items[known.networks.count - 1]);
    remember (self, &known.networks, sighting->network, KNOWN_NETWORKS_MAX);
    remember (self, &known.masters, master, 96);
    application_put (self, LEDGER_NETWORKS, ledger_key_node (&sighting->node),
                     &known_networks_record, &known);
}

int apply_note_networks (application_t *self, const void *body)
{
    const note_networks_t *command = body;
    history_t history = {self, command->time_ms, command->clock_ms};
    char master[KNOWN_MASTER_SIZE];
    known_networks_master (&command->master, master);
    for (size_t i = 0; i < command->sightings.count; i++)
        note_network (&history, master, &command->sightings.items[i]);
    erase_orphans (self);
    array_free (&history.recent);
    return 0;
}
