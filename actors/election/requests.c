/*  requests - the requests that wait for consensus

    Each request is answered exactly once: with its result, or with a failure that says whether a
    retry is safe.
*/
#include "actors/election/election_private.h"

#include "actors/protocol/messages/command.h"
#include "actors/protocol/tables/ledger.h"
#include "actors/election/worker_commands.h"
#include "runtime/planted.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

void election_refuse (context_t *ctx, message_t **request_p, nexus_code_t code, const char *text)
{
    context_reply_failure (ctx, *request_p, code, "%s", text);
    message_release (request_p);
}

/*  ---- proposals ----------------------------------------------------------- */

static const char *no_leader = "election: no leader at the moment, nothing was done: retry";
const char *const election_removed =
    "election: this master was removed from the cluster: ask another";
static const char *election_lost =
    "election: an entry of another leader replaced this one, nothing was applied: "
    "retry";
static const char *election_unknown =
    "election: no leader answered in time; the request may or may not "
    "have been applied";

bool election_waits_too_long (election_t *self, context_t *ctx, const message_t *request)
{
    return request_left_ms (ctx, request) < self->status.heartbeat_ms;
}

static void postpone (election_t *self, context_t *ctx, forward_t *forward)
{
    forwards_postpone (&self->requests.forwards, forward,
                       election_now_ms (ctx) + self->status.heartbeat_ms);
}

/*  Sends the request to the leader. Without a leader, it is sent later. */
static void send_forward (election_t *self, context_t *ctx, forward_t *forward)
{
    const record_key_t *leader = election_key (self, raft_soft_state (self->raft).leader);
    if (PLANTED (REQUEST_RENUMBERED) && forward->id.client)
        forward->id.sequence = ++self->requests.sequence;
    if (!leader || raft_soft_state (self->raft).role == RAFT_LEADER)
        postpone (self, ctx, forward);
    else
        forward_send (forward, ctx, leader);
}

/*  Takes the caller's reference to the request. Returns false, and takes nothing, if too many
    wait. */
static bool add_forward (election_t *self, context_t *ctx, message_t *request,
                         quota_charge_t charge, request_id_t id)
{
    forward_t *forward = forwards_add (&self->requests.forwards, request, id, charge);
    if (!forward)
        return false;
    quotas_take (&self->requests.quotas, charge);
    send_forward (self, ctx, forward);
    return true;
}

/*  Returns the request's own id or, if it has none, a new id of this election. */
static request_id_t election_asker (election_t *self, const propose_t *propose)
{
    if (propose->client)
        return (request_id_t){propose->client, propose->sequence, propose->after};
    /* The new id must come after everything that is committed on any master. If it came after this
       master's applied index only, a master that lags would look like one that repeats an old
       request. */
    uint64_t after = self->status.applied;
    if (after < self->requests.commit_known)
        after = self->requests.commit_known;
    return (request_id_t){self->requests.client, ++self->requests.sequence, after};
}

bool election_forward_waiting (election_t *self, context_t *ctx, message_t *request)
{
    return add_forward (self, ctx, request, (quota_charge_t){0}, (request_id_t){0});
}

/*  Returns what a proposal takes from its worker's quota. */
static quota_charge_t find_charge (const requests_t *self, const propose_t *propose)
{
    record_key_t worker;
    return worker_command_sender (propose, &worker)
               ? quotas_charge (&self->quotas, &worker, propose->command.size)
               : (quota_charge_t){0};
}

void election_forward (election_t *self, context_t *ctx, const message_t *message)
{
    const propose_t *propose = message_body (message, propose);
    message_t *request = NULL;
    /* A request is forwarded only once: masters that disagree about the leader would send it in
       circles. */
    if (self->removed) /* the others would ignore it */
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "%s", election_removed);
    else if (message->role == ROLE_MASTER)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "election: this master doesn't lead (any more), nothing was done: "
                               "retry");
    else if (!election_key (self, raft_soft_state (self->raft).leader))
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "%s", no_leader);
    else
        request = message_retain ((message_t *)message);
    if (request &&
        !add_forward (self, ctx, request,
                      propose ? find_charge (&self->requests, propose) : (quota_charge_t){0},
                      propose ? election_asker (self, propose) : (request_id_t){0}))
        election_refuse (ctx, &request, NEXUS_UNAVAILABLE,
                         "election: too many requests wait, nothing was done: retry later");
}

static void end_forward (requests_t *self, forward_t *forward)
{
    quotas_release (&self->quotas, forward->charge);
    forwards_end (&self->forwards, forward);
}

bool election_forward_answered (election_t *self, context_t *ctx, const message_t *reply)
{
    forward_t *forward = forwards_find (&self->requests.forwards, reply->correlation);
    const failure_t *failure = message_body (reply, failure);
    if (!forward)
        return false;
    if (failure && failure->code == NEXUS_UNAVAILABLE && forward->id.client &&
        !election_waits_too_long (self, ctx, forward->request)) {
        postpone (self, ctx, forward);
        return true;
    }
    if (failure && failure->code == NEXUS_UNAVAILABLE && forward->id.client)
        context_reply_failure (ctx, forward->request, NEXUS_DEADLINE, "%s", election_unknown);
    else
        context_reply (ctx, forward->request, reply->kind, reply->body);
    end_forward (&self->requests, forward);
    return true;
}

/*  Another proposal may wait for the same index, from an earlier term that this master led. Its
    entry is no longer in this log, but only the committed entry decides. Takes the caller's
    reference to the request. */
static void wait_for_commit (requests_t *self, message_t *request, quota_charge_t charge,
                             request_id_t id, uint64_t index, uint64_t term)
{
    *array_add (&self->proposals) =
        (proposal_t){.index = index, .term = term, .request = request, .id = id, .charge = charge};
    quotas_take (&self->quotas, charge);
}

void election_wait_for_commit (election_t *self, const message_t *message, uint64_t index,
                               uint64_t term)
{
    if (self->requests.proposals.count == ELECTION_WAITING_MAX)
        return; /* the sender's request expires, which means that the result is unknown */
    wait_for_commit (&self->requests, message_retain ((message_t *)message), (quota_charge_t){0},
                     (request_id_t){0}, index, term);
}

static void free_data (void *data, void *context)
{
    (void)context;
    free (data);
}

/*  Returns the command as an entry's data. */
static raft_blob_t *election_blob (const propose_t *propose, request_id_t id)
{
    if (!id.client)
        return raft_blob_new (propose->command.data, propose->command.size);
    buffer_t bytes = {0};
    client_command_t once = {id.client, id.sequence, id.after, propose->command};
    buffer_reserve (&bytes, propose->command.size + 64);
    command_encode (&client_command_record, &once, &bytes);
    assert (!bytes.failed);
    return raft_blob_wrap (bytes.data, bytes.size, free_data, NULL);
}

/*  Appends a proposal as leader. Returns NULL, or why nothing was done. */
static const char *election_append (election_t *self, const message_t *message, request_id_t id,
                                    uint64_t *index, uint64_t *term)
{
    if (self->log_full)
        return "election: the leader's log is nearly full, nothing was done: free space on its "
               "disk";
    if (self->requests.proposals.count < ELECTION_WAITING_MAX &&
        raft_propose (self->raft, RAFT_ENTRY_NORMAL, election_blob (message->body, id), index,
                      term) == RAFT_OK)
        return NULL;
    return self->status.transferee
               ? "election: leadership is being transferred, nothing was done: retry"
               : "election: too many entries wait for the disks of a majority, nothing was done: "
                 "retry";
}

static void election_exceeds (election_t *self, context_t *ctx, const message_t *message)
{
    metric_add (self->refused_metric, 1);
    context_reply_failure (
        ctx, message, NEXUS_UNAVAILABLE,
        "election: this worker exceeds its quota of writes to the Raft log, nothing "
        "was done: retry later");
}

static void propose_command (election_t *self, context_t *ctx, const message_t *message,
                             quota_charge_t charge)
{
    const propose_t *propose = message->body;
    uint64_t index, term;
    if (!quotas_has_room (&self->requests.quotas, charge))
        election_exceeds (self, ctx, message);
    else if (!self->raft)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "%s", no_leader);
    else if (raft_soft_state (self->raft).role != RAFT_LEADER)
        election_forward (self, ctx, message);
    else {
        request_id_t id = {propose->client, propose->sequence, propose->after};
        const char *refusal = election_append (self, message, id, &index, &term);
        if (refusal) {
            metric_add (self->refused_metric, 1);
            context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "%s", refusal);
            return;
        }
        wait_for_commit (&self->requests, message_retain ((message_t *)message), charge,
                         (request_id_t){0}, index, term);
        metric_add (self->proposals_metric, 1);
    }
}

void election_propose (election_t *self, context_t *ctx, const message_t *message)
{
    const propose_t *propose = message->body;
    if (!worker_may_propose (message)) {
        context_reply_failure (ctx, message, NEXUS_DENIED,
                               "election: a worker may propose kv_put and kv_delete, with a client "
                               "and a sequence, of keys below workers/ITS NAME/ or jobs/JOB/");
        return;
    }
    if (message->role != ROLE_WORKER) {
        propose_command (self, ctx, message, find_charge (&self->requests, propose));
        return;
    }
    /*  Rejects most commands above the quota before anything is copied. */
    quota_charge_t charge =
        quotas_charge (&self->requests.quotas, &message->from.node, propose->command.size);
    if (!quotas_has_room (&self->requests.quotas, charge) ||
        !quotas_allow_rate (&self->requests.quotas, charge, election_now_ms (ctx))) {
        election_exceeds (self, ctx, message);
        return;
    }
    message_t *named = worker_command_wrap (message);
    propose_command (self, ctx, named,
                     quotas_charge (&self->requests.quotas, &message->from.node,
                                    ((const propose_t *)named->body)->command.size));
    message_release (&named);
}

/*  Sends a forwarded request again, or appends it if this master leads now. */
static void forward_again (election_t *self, context_t *ctx, forward_t *forward)
{
    uint64_t index, term;
    assert (forward->id.client);
    if (election_waits_too_long (self, ctx, forward->request)) {
        context_reply_failure (ctx, forward->request, NEXUS_DEADLINE, "%s", election_unknown);
        end_forward (&self->requests, forward);
    } else if (raft_soft_state (self->raft).role == RAFT_LEADER &&
               !election_append (self, forward->request, forward->id, &index, &term)) {
        wait_for_commit (&self->requests, message_retain (forward->request), forward->charge,
                         forward->id, index, term);
        end_forward (&self->requests, forward);
    } else
        send_forward (self, ctx, forward);
}

/*  Repeats forwarded proposals when the leader changes, because the old leader may never answer.
    This is safe: a repeated command is applied only once. */
static void redirect_forwards (election_t *self, context_t *ctx)
{
    forwards_t *forwards = &self->requests.forwards;
    uint64_t leader = raft_soft_state (self->raft).leader;
    if (!leader || leader == forwards->leader)
        return;
    forwards->leader = leader;
    forwards->unsent = 0;
    for (size_t i = forwards->first; i < forwards->items.count; i++)
        if (forwards->items.items[i].request && forwards->items.items[i].id.client)
            forward_again (self, ctx, &forwards->items.items[i]);
}

static void check_forwards (election_t *self, context_t *ctx)
{
    forwards_t *forwards = &self->requests.forwards;
    redirect_forwards (self, ctx);
    if (!forwards->unsent || election_now_ms (ctx) < forwards->retry_ms)
        return;
    forwards->unsent = 0;
    for (size_t i = forwards->first; i < forwards->items.count; i++)
        if (forwards->items.items[i].request && !forwards->items.items[i].correlation)
            forward_again (self, ctx, &forwards->items.items[i]);
}

/*  Handles a proposal whose entry was replaced by another leader's. If it was forwarded before,
    copies of it may still be in flight, so it is forwarded again. */
static void election_lose (election_t *self, context_t *ctx, proposal_t *proposal)
{
    quotas_release (&self->requests.quotas, proposal->charge);
    if (!proposal->id.client)
        election_refuse (ctx, &proposal->request, NEXUS_UNAVAILABLE, election_lost);
    else if (!add_forward (self, ctx, proposal->request, proposal->charge, proposal->id))
        election_refuse (ctx, &proposal->request, NEXUS_DEADLINE, election_unknown);
}

void election_committed (election_t *self, context_t *ctx, const raft_entry_t *entries,
                         size_t count)
{
    if (count == 0)
        return;
    proposals_t *proposals = &self->requests.proposals;
    size_t kept = 0;
    for (size_t i = 0; i < proposals->count; i++) {
        proposal_t *proposal = &proposals->items[i];
        bool decided =
            proposal->index >= entries[0].index && proposal->index <= entries[count - 1].index;
        if (decided && entries[proposal->index - entries[0].index].term != proposal->term)
            election_lose (self, ctx, proposal);
        else
            proposals->items[kept++] = *proposal;
    }
    proposals->count = kept;
}

void election_restored (election_t *self, context_t *ctx, uint64_t index)
{
    proposals_t *proposals = &self->requests.proposals;
    size_t kept = 0;
    for (size_t i = 0; i < proposals->count; i++) {
        proposal_t *proposal = &proposals->items[i];
        if (proposal->index > index) {
            proposals->items[kept++] = *proposal;
            continue;
        }
        quotas_release (&self->requests.quotas, proposal->charge);
        if (!proposal->id.client ||
            !add_forward (self, ctx, proposal->request, proposal->charge, proposal->id))
            election_refuse (ctx, &proposal->request, NEXUS_DEADLINE, election_unknown);
    }
    proposals->count = kept;
}

const apply_result_t *election_result (const applied_t *applied, uint64_t index)
{
    size_t low = 0, high = applied->results.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (applied->results.items[middle].index < index)
            low = middle + 1;
        else
            high = middle;
    }
    if (low < applied->results.count && applied->results.items[low].index == index)
        return &applied->results.items[low];
    return NULL;
}

void election_applied (election_t *self, context_t *ctx, const applied_t *applied)
{
    uint64_t done = applied->done > applied->index ? applied->done : applied->index;
    proposals_t *proposals = &self->requests.proposals;
    size_t kept = 0;
    for (size_t i = 0; i < proposals->count; i++) {
        proposal_t *proposal = &proposals->items[i];
        if (proposal->index > done) {
            proposals->items[kept++] = *proposal;
            continue;
        }
        quotas_release (&self->requests.quotas, proposal->charge);
        const apply_result_t *result = election_result (applied, proposal->index);
        if (result && result->code != NEXUS_OK)
            election_refuse (ctx, &proposal->request, (nexus_code_t)result->code, result->text);
        else {
            proposed_t proposed = {.index = proposal->index, .value = result ? result->text : ""};
            context_reply (ctx, proposal->request, &proposed_record, &proposed);
            message_release (&proposal->request);
        }
    }
    proposals->count = kept;
    reads_answer (&self->reads, ctx, applied->index);
}

/*  ---- reads --------------------------------------------------------------- */

void election_read (election_t *self, context_t *ctx, const message_t *message)
{
    if (self->removed) /* it gets no new commits */
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "%s", election_removed);
    else if (!reads_add (&self->reads, message))
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "election: too many reads wait: retry later");
}

/*  ---- all requests -------------------------------------------------------- */

void election_requests_check (election_t *self, context_t *ctx)
{
    reads_ask (&self->reads, ctx, self->raft, election_now_ms (ctx),
               self->status.election_timeout_ms / 3);
    check_forwards (self, ctx);
    election_transfer_check (self, ctx);
}

int64_t election_requests_deadline_ms (const election_t *self)
{
    const forwards_t *forwards = &self->requests.forwards;
    int64_t deadline_ms = reads_deadline_ms (&self->reads);
    return forwards->unsent && forwards->retry_ms < deadline_ms ? forwards->retry_ms : deadline_ms;
}

void election_requests_end (election_t *self, context_t *ctx)
{
    static const char *const unknown =
        "election: this master stops; the request may or may not have been applied";
    requests_t *requests = &self->requests;
    for (size_t i = 0; i < requests->proposals.count; i++)
        election_refuse (ctx, &requests->proposals.items[i].request, NEXUS_DEADLINE, unknown);
    for (size_t i = requests->forwards.first; i < requests->forwards.items.count; i++)
        if (requests->forwards.items.items[i].request)
            election_refuse (ctx, &requests->forwards.items.items[i].request, NEXUS_DEADLINE,
                             unknown);
    reads_refuse (&self->reads, ctx, "election: this master stops");
    if (self->transfer)
        election_refuse (ctx, &self->transfer, NEXUS_UNAVAILABLE, "election: this master stops");
    array_free (&requests->proposals);
    array_free (&requests->forwards.items);
}
