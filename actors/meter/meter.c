/*  meter - the actor that tells the leader what a worker and its ranks send to each site */
#include "actors/meter/meter.h"

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/data.h"
#include "actors/protocol/messages/traffic.h"
#include "runtime/key_table.h"

#include <stdio.h>

/*  Counts arrive after their job or rank has left the assignment. */
enum { REMEMBER_MS = 60000 };

/*  A worker or a rank of a job. */
typedef struct {
    char site[64];
    char job_id[64]; /* of a rank */
    int64_t left_ns; /* when it left the assignment; 0: it is in it */
} peer_t;

typedef struct {
    char id[64];
    uint64_t parts, shards;
    bool has_rank; /* on this worker */
    int64_t left_ns;
} group_t;

typedef struct {
    traffic_row_t row;
    char site[64], job_id[64];
} line_t;
typedef ARRAY (line_t) lines_t;

typedef struct {
    key_table_t peers;
    ARRAY (group_t) groups;
    tally_t tally;   /* since the last report */
    lines_t last;    /* that report */
    uint64_t number; /* of that report */
    uint64_t asked;  /* what its request said it had received */
} meter_t;

/*  ---- who is who ------------------------------------------------------------------------- */

static void upsert_peer (meter_t *self, const record_key_t *key, const char *site, const char *job)
{
    peer_t *peer = key_table_find (&self->peers, key);
    if (!peer)
        key_table_add (&self->peers, key, peer = memory_new (sizeof *peer));
    snprintf (peer->site, sizeof peer->site, "%s", site);
    snprintf (peer->job_id, sizeof peer->job_id, "%s", job);
    peer->left_ns = 0;
}

static void upsert_group (meter_t *self, const record_key_t *own, const group_view_t *view)
{
    size_t at = 0;
    while (at < self->groups.count && strcmp (self->groups.items[at].id, view->job_id) != 0)
        at++;
    array_extend (&self->groups, at + 1);
    group_t *group = &self->groups.items[at];
    *group = (group_t){.parts = view->aggregation.shards, .shards = view->shards.count};
    snprintf (group->id, sizeof group->id, "%s", view->job_id);
    for (size_t i = 0; i < view->hosts.count; i++)
        upsert_peer (self, &view->hosts.items[i].node, view->hosts.items[i].site, "");
    for (size_t i = 0; i < view->members.count; i++) {
        const group_member_t *member = &view->members.items[i];
        const peer_t *host = key_table_find (&self->peers, &member->node);
        group->has_rank |= record_key_equal (&member->node, own);
        if (host && !record_key_is_zero (&member->key))
            upsert_peer (self, &member->key, host->site, view->job_id);
    }
}

static void take_groups (meter_t *self, const context_t *ctx, const assignment_t *assignment)
{
    int64_t now_ns = context_now (ctx) | 1;
    for (size_t i = 0; i < self->peers.count; i++) {
        peer_t *peer = self->peers.items[i].value;
        peer->left_ns = peer->left_ns ? peer->left_ns : now_ns;
    }
    for (size_t i = 0; i < self->groups.count; i++) {
        group_t *group = &self->groups.items[i];
        group->left_ns = group->left_ns ? group->left_ns : now_ns;
    }
    for (size_t i = 0; i < assignment->groups.count; i++)
        upsert_group (self, context_node (ctx), &assignment->groups.items[i]);
}

static void forget_left (meter_t *self, int64_t before_ns)
{
    for (size_t i = self->peers.count; i-- > 0;) {
        record_key_t key = self->peers.items[i].key;
        const peer_t *peer = self->peers.items[i].value;
        if (peer->left_ns && peer->left_ns < before_ns)
            free (key_table_remove (&self->peers, &key));
    }
    for (size_t i = self->groups.count; i-- > 0;)
        if (self->groups.items[i].left_ns && self->groups.items[i].left_ns < before_ns)
            array_remove (&self->groups, i);
}

static bool has_actor (const group_t *group, uint64_t instance)
{
    for (uint64_t i = 0; i < group->shards; i++)
        if (shard_instance (group->id, i) == instance)
            return true;
    for (uint64_t part = 0; part < group->parts; part++)
        for (relay_kind_t kind = RELAY_OF_WORKER; kind < RELAY_KINDS; kind++)
            if (shard_instance (group->id, shard_relay_index (kind, part)) == instance)
                return true;
    return false;
}

/*  A rank can send anything, so it pays for its own job, whatever its rows say. */
static const char *find_job (const meter_t *self, const tally_row_t *row, const peer_t *peer)
{
    if (!record_key_is_zero (&row->task)) {
        const peer_t *task = key_table_find (&self->peers, &row->task);
        return task ? task->job_id : "";
    }
    if (*row->job_id)
        return row->job_id;
    if (peer && *peer->job_id)
        return peer->job_id;
    for (size_t i = 0; row->actor && i < self->groups.count; i++)
        if (has_actor (&self->groups.items[i], row->actor))
            return self->groups.items[i].id;
    return "";
}

/*  ---- reports ---------------------------------------------------------------------------- */

static void add_line (lines_t *lines, const traffic_row_t *row)
{
    size_t at = 0;
    while (at < lines->count && (strcmp (lines->items[at].site, row->site) != 0 ||
                                 strcmp (lines->items[at].job_id, row->job_id) != 0 ||
                                 !record_key_equal (&lines->items[at].row.node, &row->node)))
        at++;
    if (at == TRAFFIC_ROWS_MAX)
        return;
    array_extend (lines, at + 1);
    line_t *line = &lines->items[at];
    snprintf (line->site, sizeof line->site, "%s", row->site);
    snprintf (line->job_id, sizeof line->job_id, "%s", row->job_id);
    line->row.node = row->node;
    line->row.limited_peers += row->limited_peers;
    byte_counts_add (&line->row.counts, &row->counts);
}

/*  Returns whether the job has had a rank here since that time. */
static bool has_run (const group_t *group, int64_t since_ns)
{
    return group->has_rank && (!group->left_ns || group->left_ns >= since_ns);
}

static void divide_files (meter_t *self, traffic_row_t *row, int64_t since_ns)
{
    traffic_row_t part = {.site = row->site, .node = row->node};
    size_t jobs = 0;
    for (size_t i = 0; i < self->groups.count; i++)
        jobs += has_run (&self->groups.items[i], since_ns);
    for (size_t i = 0; jobs && i < self->groups.count; i++) {
        if (!has_run (&self->groups.items[i], since_ns))
            continue;
        part.job_id = self->groups.items[i].id;
        part.counts.files = row->counts.files / jobs--;
        row->counts.files -= part.counts.files;
        add_line (&self->last, &part);
    }
}

static void add_tally (meter_t *self, const context_t *ctx)
{
    for (size_t i = 0; i < self->tally.rows.count; i++) {
        const tally_row_t *counted = &self->tally.rows.items[i];
        const peer_t *peer = key_table_find (&self->peers, &counted->peer);
        traffic_row_t row = {.site = peer ? peer->site : "",
                             .node = peer ? (record_key_t){{0}} : counted->peer,
                             .job_id = find_job (self, counted, peer),
                             .counts = counted->counts,
                             .limited_peers = counted->counts.limited_us > 0};
        if (!*row.job_id && row.counts.files)
            divide_files (self, &row, context_now (ctx) - MS_TO_NS (2 * TRAFFIC_PERIOD_MS));
        add_line (&self->last, &row);
    }
    tally_clear (&self->tally);
}

static void reply_report (meter_t *self, context_t *ctx, const message_t *request)
{
    uint64_t received = ((const meter_get_t *)request->body)->received;
    /*  A new leader does not know what the former one has got. It is better to lose one report than
        to charge it twice. */
    if (!received || received != self->asked)
        self->last.count = 0;
    for (size_t i = 0; i < self->last.count; i++)
        self->last.items[i].row.limited_peers = 0;
    self->asked = received;
    add_tally (self, ctx);
    meter_report_t report = {
        .number = ++self->number,
        .rows = {memory_new ((self->last.count + 1) * sizeof (traffic_row_t)), self->last.count}};
    for (size_t i = 0; i < self->last.count; i++) {
        report.rows.items[i] = self->last.items[i].row;
        report.rows.items[i].site = self->last.items[i].site;
        report.rows.items[i].job_id = self->last.items[i].job_id;
    }
    context_reply (ctx, request, &meter_report_record, &report);
    free (report.rows.items);
    forget_left (self, context_now (ctx) - MS_TO_NS (REMEMBER_MS));
}

/*  ---- the actor -------------------------------------------------------------------------- */

static void meter_receive (void *state, context_t *ctx, const message_t *message)
{
    meter_t *self = state;
    const tally_rows_t *counts = message_body (message, tally_rows);
    if (message->role == ROLE_MASTER && message_body (message, meter_get))
        reply_report (self, ctx, message);
    else if (message->role == ROLE_LOCAL && message_body (message, assignment)) {
        /*  Without a leader, nobody asks. */
        forget_left (self, context_now (ctx) - MS_TO_NS (60 * REMEMBER_MS));
        take_groups (self, ctx, message->body);
    } else if (message->role == ROLE_LOCAL && counts)
        for (size_t i = 0; i < counts->rows.count; i++)
            tally_add (&self->tally, &counts->rows.items[i]);
}

static int meter_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)args, (void)error;
    ((meter_t *)state)->number = context_random (ctx) >> 2; /* differs from that of a former run */
    return 0;
}

static void meter_stop (void *state, context_t *ctx)
{
    (void)ctx;
    meter_t *self = state;
    for (size_t i = 0; i < self->peers.count; i++)
        free (self->peers.items[i].value);
    key_table_free (&self->peers);
    array_free (&self->groups);
    array_free (&self->last);
    tally_free (&self->tally);
}

const behaviour_t meter_behaviour = {
    .name = "meter",
    .state_size = sizeof (meter_t),
    .start = meter_start,
    .receive = meter_receive,
    .stop = meter_stop,
};
