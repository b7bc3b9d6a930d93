#include "actors/paths/paths.h"

#include "actors/paths/master_doors.h"
#include "actors/paths/path_table.h"
#include "actors/protocol/tunnel_leases.h"
#include "transport/door/door.h"

#include <stdio.h>

enum { TABLE_MS = 1000, LEASES_MS = 2000, LEASES_TIMEOUT_MS = 5000 };

typedef struct {
    const paths_args_t *args;
    directory_t directory;
    detours_t *detours;
    path_table_t table;
    tunnel_lease_list_t leases;
    message_t *assignment, *tasks, *masters; /* the newest ones, retained; or NULL */
    key_table_t events;                      /* the peer_event of each connected master, retained */
    bool has_news;                           /* for the detours */
    uint64_t timer, leases_request;
    int64_t table_ns, leases_ns; /* when they are due */
} paths_t;

static void retain (message_t **slot, const message_t *message)
{
    if (*slot)
        message_release (slot);
    if (message)
        *slot = message_retain ((message_t *)message);
}

/*  ---- jobs and masters ----------------------------------------------------------- */

static const group_view_t *find_view (const paths_t *self, const char *job_id)
{
    const assignment_t *assignment = self->assignment ? self->assignment->body : NULL;
    for (size_t i = 0; assignment && i < assignment->groups.count; i++)
        if (strcmp (assignment->groups.items[i].job_id, job_id) == 0)
            return &assignment->groups.items[i];
    return NULL;
}

static const group_host_t *find_host (const group_view_t *view, const record_key_t *node)
{
    for (size_t i = 0; view && i < view->hosts.count; i++)
        if (record_key_equal (&view->hosts.items[i].node, node))
            return &view->hosts.items[i];
    return NULL;
}

static const task_state_t *find_task (const paths_t *self, const record_key_t *key)
{
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    for (size_t i = 0; tasks && i < tasks->tasks.count; i++)
        if (record_key_equal (&tasks->tasks.items[i].key, key))
            return &tasks->tasks.items[i];
    return NULL;
}

static void take_assignment (paths_t *self, context_t *ctx, const message_t *message)
{
    const assignment_t *assignment = message->body;
    retain (&self->assignment, message);
    for (size_t i = 0; i < assignment->groups.count; i++) {
        const group_view_t *view = &assignment->groups.items[i];
        const group_host_t *own = find_host (view, context_node (ctx));
        for (size_t k = 0; k < view->hosts.count; k++) {
            const group_host_t *host = &view->hosts.items[k];
            directory_host_t entry = {host->node, host->name, host->endpoint, host->addresses,
                                      host->site};
            if (host != own && directory_upsert (&self->directory, ctx, &entry,
                                                 own ? &own->addresses : &(record_strings_t){0}))
                detours_review (self->detours, &host->node);
        }
    }
    directory_prune (&self->directory);
    detours_prune (self->detours);
}

static void update_masters (paths_t *self)
{
    const master_list_t *list = self->masters ? self->masters->body : NULL;
    const master_t *masters = list ? list->masters.items : self->args->masters;
    ARRAY (detour_master_t) doors = {0};
    for (size_t i = 0; i < (list ? list->masters.count : self->args->master_count); i++) {
        const message_t *event = key_table_find (&self->events, &masters[i].key);
        *array_add (&doors) = master_doors_find (&masters[i], event ? event->body : NULL);
    }
    detours_set_masters (self->detours, doors.items, doors.count);
    array_free (&doors);
}

static void take_peer_event (paths_t *self, const message_t *message)
{
    const peer_event_t *event = message->body;
    message_t *old = key_table_remove (&self->events, &event->node);
    if (!old && event->role != ROLE_MASTER)
        return;
    retain (&old, NULL);
    if (event->up)
        key_table_add (&self->events, &event->node, message_retain ((message_t *)message));
    update_masters (self);
}

/*  ---- the lanes -------------------------------------------------------------------- */

/*  Returns whether the sender is this worker's lane, or a rank that shares a job with that node. */
static bool may_know (const paths_t *self, const message_t *message, const record_key_t *node)
{
    if (message->role != ROLE_TASK)
        return message->role == ROLE_LOCAL;
    const task_state_t *task = find_task (self, &message->from.node);
    return task && find_host (find_view (self, task->job_id), node);
}

static bool lane_exists (const void *state, const record_key_t *node)
{
    return record_key_is_zero (node) || find_task (state, node);
}

static void note_job (const paths_t *self, directory_peer_t *peer, const message_t *message)
{
    const task_state_t *task = find_task (self, &message->from.node);
    if (task && message->role == ROLE_TASK)
        directory_note_job (peer, &task->key, task->job_id);
}

/*  The worker's lane and each of its ranks may dial each peer. All get the same part of the budget, so
    that those who come first do not slow down the others. */
static uint64_t share_flows (const paths_t *self)
{
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    size_t links = (1 + (tasks ? tasks->tasks.count : 0)) * self->directory.peers.count;
    size_t flows = 1 + detours_flow_budget (self->detours) / links;
    return flows < PATH_FLOWS_MAX ? flows : PATH_FLOWS_MAX;
}

static void answer_find (paths_t *self, context_t *ctx, const message_t *request)
{
    const record_key_t *node = &((const path_find_t *)request->body)->node;
    if (!record_key_is_zero (node) && record_key_equal (node, &self->args->local_key))
        node = context_node (ctx);
    directory_peer_t *peer = directory_find (&self->directory, node);
    bool is_own = self->args->lane_port && record_key_equal (node, context_node (ctx));
    char loopback[32];
    snprintf (loopback, sizeof loopback, "tcp://127.0.0.1:%u", self->args->lane_port);
    const char *own = self->args->local_endpoint ? self->args->local_endpoint : loopback;
    if (!may_know (self, request, node) || (!peer && !is_own))
        context_reply_failure (ctx, request, NEXUS_NOT_FOUND,
                               "this worker has no job with that peer");
    else if (is_own)
        context_reply (ctx, request, &path_found_record,
                       &(path_found_t){.endpoints = {&own, 1}, .detour = ""});
    else {
        path_found_t found = detours_listen (self->detours, node);
        found.flows_max = share_flows (self);
        found.flows = directory_recall_flows (&self->directory, peer, context_now (ctx));
        directory_answer (peer, ctx, request, found);
        note_job (self, peer, request);
    }
}

static void take_report (paths_t *self, context_t *ctx, const message_t *message)
{
    const path_report_t *report = message->body;
    directory_peer_t *peer = directory_find (&self->directory, &report->node);
    if (!peer || !may_know (self, message, &report->node))
        return;
    directory_take_report (peer, ctx, message);
    note_job (self, peer, message);
    directory_note_flows (&self->directory, peer, report->flows, context_now (ctx));
}

static void answer_paths (paths_t *self, context_t *ctx, const message_t *request)
{
    const char *job_id = ((const paths_get_t *)request->body)->job_id;
    const group_view_t *view = find_view (self, job_id);
    path_list_t list = {.paths.count = 0};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    if (view || !*job_id)
        list = path_table_list (&self->directory, self->detours, view, context_now (ctx), &arena);
    context_reply (ctx, request, &path_list_record, &list);
    arena_reset (&arena);
}

/*  ---- the actor ---------------------------------------------------------------------- */

static void check_leases (paths_t *self, context_t *ctx)
{
    if (!self->leases.count || self->leases_request || context_now (ctx) < self->leases_ns)
        return;
    const record_key_t *master = detours_next_master (self->detours);
    if (!master)
        return;
    address_t broker = address_remote (master, "broker", 0);
    tunnel_leases_t leases = {.leases = {self->leases.items, self->leases.count}};
    self->leases_ns = context_now (ctx) + MS_TO_NS (LEASES_MS);
    self->leases_request =
        context_request (ctx, &broker, &tunnel_leases_record, &leases, LEASES_TIMEOUT_MS);
}

static void step (paths_t *self, context_t *ctx)
{
    int64_t pause_ms = detours_step (self->detours);
    self->has_news = false;
    if (context_now (ctx) >= self->table_ns) {
        self->table_ns = context_now (ctx) + MS_TO_NS (TABLE_MS / 2); /* steps come every second */
        directory_expire (&self->directory, ctx, lane_exists, self);
        path_table_update (&self->table, ctx, &self->directory, self->detours);
    }
    check_leases (self, ctx);
    context_cancel (ctx, self->timer);
    if (self->directory.peers.count || self->table.paths.paths.count || self->leases.count ||
        detours_are_opening (self->detours))
        self->timer = context_after (ctx, MS_TO_NS (pause_ms), 0);
}

static void take_reply (paths_t *self, context_t *ctx, const message_t *reply)
{
    if (reply->correlation != self->leases_request) {
        detours_receive (self->detours, reply);
        return;
    }
    self->leases_request = 0;
    if (message_body (reply, tunnel_ends))
        tunnel_leases_end (&self->leases, ctx, reply->body);
}

static void take_from_master (paths_t *self, context_t *ctx, const message_t *message)
{
    if (message_body (message, tunnel_lease))
        tunnel_leases_add (&self->leases, message->body);
    else if (message_body (message, paths_get))
        answer_paths (self, ctx, message);
    else
        detours_receive (self->detours, message);
}

static void take_local (paths_t *self, context_t *ctx, const message_t *message)
{
    address_t tunnels = address_local ("tunnels", 0);
    if (message_body (message, assignment))
        take_assignment (self, ctx, message);
    else if (message_body (message, task_states))
        retain (&self->tasks, message);
    else if (message_body (message, peer_event))
        take_peer_event (self, message);
    else if (message_body (message, tunnel_dial))
        detours_receive (self->detours, message);
    else if (message_body (message, master_list)) {
        retain (&self->masters, message);
        update_masters (self);
    } else if (message_body (message, door_flush) ||
               (message_body (message, tunnel_attach) && !detours_receive (self->detours, message)))
        context_forward (ctx, message, &tunnels);
}

static void paths_receive (void *state, context_t *ctx, const message_t *message)
{
    paths_t *self = state;
    if (message_body (message, path_report)) {
        take_report (self, ctx, message);
        return;
    }
    self->has_news = true;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message_body (message, path_find))
        answer_find (self, ctx, message);
    else if (message->role == ROLE_MASTER)
        take_from_master (self, ctx, message);
    else if (message->role == ROLE_LOCAL)
        take_local (self, ctx, message);
}

static void paths_end_turn (void *state, context_t *ctx)
{
    paths_t *self = state;
    if (self->has_news)
        step (self, ctx);
}

static void paths_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    step (state, ctx);
}

static void paths_ready (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)events;
    paths_t *self = state;
    if (fd == detours_copy_fd (self->detours))
        detours_copy (self->detours);
    else
        step (self, ctx);
}

static int paths_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    paths_t *self = state;
    self->args = args;
    self->detours = detours_new (ctx, &self->directory, self->args->lane_port, error);
    if (!self->detours)
        return -1;
    context_poll (ctx, NULL, detours_copy_fd (self->detours), POLLIN, paths_ready);
    context_poll (ctx, NULL, detours_step_fd (self->detours), POLLIN, paths_ready);
    address_t link = address_local ("link", 0);
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    return 0;
}

static void paths_stop (void *state, context_t *ctx)
{
    paths_t *self = state;
    context_poll (ctx, NULL, detours_copy_fd (self->detours), 0, NULL);
    context_poll (ctx, NULL, detours_step_fd (self->detours), 0, NULL);
    detours_destroy (&self->detours);
    directory_clear (&self->directory);
    path_table_clear (&self->table);
    tunnel_leases_free (&self->leases);
    retain (&self->assignment, NULL);
    retain (&self->tasks, NULL);
    retain (&self->masters, NULL);
    for (size_t i = 0; i < self->events.count; i++) {
        message_t *event = self->events.items[i].value;
        message_release (&event);
    }
    key_table_free (&self->events);
}

const behaviour_t paths_behaviour = {
    .name = "paths",
    .state_size = sizeof (paths_t),
    .start = paths_start,
    .receive = paths_receive,
    .timer = paths_timer,
    .end_turn = paths_end_turn,
    .stop = paths_stop,
};
