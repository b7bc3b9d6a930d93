/*  leader_release - finds out whether the release of the leading master works with that of this worker */
#include "actors/agent/leader_release.h"

#include "actors/protocol/messages/worker_terms.h"

#include <string.h>

enum {
    ANSWER_MS = 2000, /* doubles after each miss, so that a slow master is not refused for ever */
    DOUBLINGS_MAX = 4,
    MISSES_MAX = 2
};

static void ask (leader_release_t *self, context_t *ctx)
{
    const address_t gateway = address_remote (&self->leader, "gateway", 0);
    const unsigned doublings = self->misses < DOUBLINGS_MAX ? self->misses : DOUBLINGS_MAX;
    self->request = context_request (ctx, &gateway, &users_check_record, &(users_check_t){{0}},
                                     (int64_t)ANSWER_MS << doublings);
}

static void judge (leader_release_t *self, context_t *ctx, const char *name, uint64_t release)
{
    const release_text_t refusal = release_explain ("master", name ? name : "", release);
    if (strcmp (refusal.text, self->refusal.text) == 0)
        return;
    self->refusal = refusal;
    if (*refusal.text)
        log_error (context_log (ctx), "this worker takes no new work from its masters",
                   LOG_TEXT ("reason", refusal.text));
    else
        log_info (context_log (ctx), "the masters fit now: this worker takes work again");
}

void leader_release_take_ack (leader_release_t *self, context_t *ctx, const master_t *leader,
                              const report_ack_t *ack)
{
    if (!record_key_equal (&leader->key, &self->leader))
        *self = (leader_release_t){.refusal = self->refusal, .leader = leader->key};
    if (ack->release != RELEASE_UNSAID || self->has_answered) {
        judge (self, ctx, leader->name, ack->release);
        return;
    }
    if (self->misses >= MISSES_MAX)
        judge (self, ctx, leader->name, RELEASE_EARLY);
    if (!self->request)
        ask (self, ctx);
}

void leader_release_take_reply (leader_release_t *self, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    if (reply->correlation != self->request)
        return;
    self->request = 0;
    self->has_answered = !failure;
    self->misses += failure && failure->code == NEXUS_DEADLINE;
}
