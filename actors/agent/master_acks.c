/*  master_acks - the masters of a worker, and their last answers to its reports */
#include "actors/agent/master_acks.h"

#include <stdio.h>
#include <string.h>

static const master_ack_t *find_answer (const master_acks_t *self, const record_key_t *master)
{
    for (size_t i = 0; i < self->answers.count; i++)
        if (record_key_equal (&self->answers.items[i].master, master))
            return &self->answers.items[i];
    return NULL;
}

/*  A new master gets the place of a former one, if there is one. */
static master_ack_t *upsert_answer (master_acks_t *self, const record_key_t *master)
{
    for (size_t i = 0; i < self->answers.count; i++)
        if (record_key_equal (&self->answers.items[i].master, master))
            return &self->answers.items[i];
    for (size_t i = 0; i < self->answers.count; i++)
        if (!known_masters_find (&self->masters, &self->answers.items[i].master))
            return &self->answers.items[i];
    return array_add (&self->answers);
}

static void judge_leader (master_acks_t *self, context_t *ctx, const char *name, uint64_t release)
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

bool master_acks_take (master_acks_t *self, context_t *ctx, const master_t *master,
                       const report_ack_t *ack)
{
    master_ack_t *answer = upsert_answer (self, &master->key);
    const char *seen = ack->seen ? ack->seen : "";
    const bool is_new = strcmp (answer->seen, seen) != 0;
    *answer = (master_ack_t){.master = master->key, .ack = *ack, .received_ns = context_now (ctx)};
    (void)snprintf (answer->seen, sizeof (answer->seen), "%s", seen);
    if (ack->leading)
        judge_leader (self, ctx, master->name, ack->release);
    if (ack->alive && !self->was_alive)
        log_info (context_log (ctx), "this worker is ready for work");
    self->was_alive |= ack->alive;
    return is_new;
}

const master_ack_t *master_acks_find_leader (const master_acks_t *self)
{
    const master_ack_t *leader = NULL;
    for (size_t i = 0; i < self->answers.count; i++)
        if (self->answers.items[i].ack.leading &&
            (!leader || self->answers.items[i].received_ns > leader->received_ns))
            leader = &self->answers.items[i];
    return leader;
}

void master_acks_send_report (const master_acks_t *self, context_t *ctx, worker_report_t *report)
{
    for (size_t i = 0; i < self->masters.count; i++) {
        const record_key_t *master = &self->masters.items[i].key;
        const master_ack_t *answer = find_answer (self, master);
        report->stamp = answer ? answer->ack.stamp : 0;
        report->stamp_age_us =
            answer ? (uint64_t)((context_now (ctx) - answer->received_ns) / 1000) : 0;
        const address_t to = address_remote (master, "registry", 0);
        context_send (ctx, &to, &worker_report_record, report);
    }
}

void master_acks_free (master_acks_t *self)
{
    known_masters_clear (&self->masters);
    array_free (&self->answers);
}
