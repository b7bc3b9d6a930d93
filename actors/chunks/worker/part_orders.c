/*  part_orders - lets the aggregators send the model of a checkpoint to the masters, side by side */
#include "actors/chunks/worker/part_orders.h"

#include "actors/protocol/messages/data.h"
#include "storage/chunk_name.h"
#include "transport/link.h"

#include <stdio.h>

enum {
    REPEAT_MS = 1000,
    CYCLES_MAX = 3, /* that the chunks of one model may come from */
    SILENCE_MS = 30000,
    STANDSTILL_MS = 120000 /* a worker that answers may still be cut off from the masters */
};

static size_t count_chunks (const part_tensor_t *tensor)
{
    return (size_t)chunk_total (tensor->count, CHUNK_BYTES_MAX);
}

/*  Returns how many chunks a part has of all tensors. */
static size_t count_of_part (const part_orders_t *self, size_t part)
{
    const size_t parts = self->parts.count;
    size_t count = 0;
    for (size_t i = 0; i < self->order.tensors.count; i++)
        count += (count_chunks (&self->order.tensors.items[i]) + parts - 1 - part) / parts;
    return count;
}

static void note_failure (part_orders_t *self, const char *why)
{
    if (!*self->failure)
        snprintf (self->failure, sizeof (self->failure), "%.399s", why);
}

static void fail_part (part_orders_t *self, part_order_t *part, const char *why)
{
    char text[sizeof (self->failure)];
    snprintf (text, sizeof (text), "part %zu: %.300s", (size_t)(part - self->parts.items), why);
    part->state = PART_FAILED;
    note_failure (self, text);
}

/*  ---- giving orders ------------------------------------------------------------------------- */

static void send_order (const part_orders_t *self, context_t *ctx, const part_order_t *part,
                        bool ends)
{
    address_t to = address_remote (&part->holder.node, "task_files", 0);
    part_save_t order = self->order;
    order.shard = part->holder.index;
    order.parts = self->parts.count;
    order.tensors.count = ends ? 0 : order.tensors.count;
    order.wants_names &= part->state == PART_WORKING;
    context_send (ctx, &to, &part_save_record, &order);
}

static void withdraw (const part_orders_t *self, context_t *ctx, const part_order_t *part)
{
    if (!record_key_is_zero (&part->holder.node))
        send_order (self, ctx, part, true);
}

static void hang_up (context_t *ctx, const part_order_t *part)
{
    address_t lane = address_local ("lane", 0);
    if (part->is_dialled)
        context_send (ctx, &lane, &link_hangup_record, &(link_hangup_t){.node = part->holder.node});
}

/*  Each order dials again, because another upload of this actor may have hung up. */
static void dial (context_t *ctx, part_order_t *part, const char *endpoint)
{
    address_t lane = address_local ("lane", 0);
    link_dial_t request = {
        .node = part->holder.node, .endpoints = {&endpoint, 1}, .role = ROLE_WORKER, .held = true};
    if (record_key_equal (&request.node, context_node (ctx)) || !endpoint || !*endpoint)
        return;
    part->is_dialled = true;
    context_send (ctx, &lane, &link_dial_record, &request);
}

static bool is_same_holder (const group_shard_t *a, const group_shard_t *b)
{
    return a->index == b->index && a->generation == b->generation &&
           record_key_equal (&a->node, &b->node);
}

static void ask_part (part_orders_t *self, context_t *ctx, part_order_t *part,
                      const group_shard_t *holder)
{
    if (part->state == PART_WORKING && !holder->ready)
        fail_part (self, part, "no aggregator has it");
    if (part->state == PART_WORKING && !is_same_holder (holder, &part->holder)) {
        withdraw (self, ctx, part);
        hang_up (ctx, part);
        *part = (part_order_t){.holder = *holder, .advanced_ns = context_now (ctx)};
        part->holder.endpoint = NULL;
    }
    if (!part->asked_ns)
        part->asked_ns = context_now (ctx) | 1;
    if (part->state == PART_FAILED || record_key_is_zero (&part->holder.node))
        return;
    if (is_same_holder (holder, &part->holder))
        dial (ctx, part, holder->endpoint);
    send_order (self, ctx, part, false);
}

static void take_holders (part_orders_t *self, context_t *ctx, const part_holders_t *holders)
{
    const size_t count = holders->shards.count;
    if (!count || (self->parts.count && self->parts.count != count)) {
        note_failure (self, "the job has other aggregators now");
        self->order.tensors.count = 0;
    } else if (holders->chunk_bytes != CHUNK_BYTES_MAX) {
        note_failure (self, "aggregation.chunk_size is not 256KiB");
        self->order.tensors.count = 0;
    } else if (!self->parts.count) {
        array_extend (&self->parts, count);
        for (size_t i = 0; i < count; i++)
            self->parts.items[i] =
                (part_order_t){.state = count_of_part (self, i) ? PART_WORKING : PART_DONE,
                               .advanced_ns = context_now (ctx)};
    }
    for (size_t i = 0; self->order.tensors.count && i < count; i++)
        ask_part (self, ctx, &self->parts.items[i], &holders->shards.items[i]);
}

/*  ---- answers ------------------------------------------------------------------------------- */

/*  A cycle has at most one round for each tensor. */
static void note_rounds (part_orders_t *self, const part_saved_t *saved)
{
    if (!saved->first_round)
        return;
    if (!self->first_round || saved->first_round < self->first_round)
        self->first_round = saved->first_round;
    if (saved->last_round > self->last_round)
        self->last_round = saved->last_round;
    if (self->last_round - self->first_round >= CYCLES_MAX * self->order.tensors.count)
        note_failure (self, "the training has gone on too far while its parts were read");
}

static void take_saved (part_orders_t *self, context_t *ctx, const record_key_t *node,
                        const part_saved_t *saved)
{
    const size_t index = saved->shard % self->parts.count;
    part_order_t *part = &self->parts.items[index];
    if (part->holder.index != saved->shard || !record_key_equal (&part->holder.node, node))
        return;
    part->asked_ns = 0;
    if (part->state != PART_WORKING)
        return;
    if (saved->stored > part->stored) {
        part->stored = saved->stored;
        part->advanced_ns = context_now (ctx);
    }
    note_rounds (self, saved);
    part->busy_ms = saved->busy_ms;
    part->state = (part_state_t)saved->state;
    if (part->state == PART_FAILED)
        fail_part (self, part, saved->text);
    if (part->state != PART_DONE || !self->order.wants_names)
        return;
    buffer_append (&part->names, saved->names.data, saved->names.size);
    if (part->names.size != count_of_part (self, index) * sizeof (record_key_t))
        fail_part (self, part, "the names of its chunks are incomplete");
}

void part_orders_take (part_orders_t *self, context_t *ctx, const message_t *message)
{
    const part_holders_t *holders = message_body (message, part_holders);
    const part_saved_t *saved = message_body (message, part_saved);
    if (!self->begun_ns || !self->order.tensors.count)
        return;
    if (holders && !strcmp (holders->job_id, self->order.job_id))
        take_holders (self, ctx, holders);
    else if (saved && saved->number == self->order.number && self->parts.count)
        take_saved (self, ctx,
                    message->role == ROLE_LOCAL ? context_node (ctx) : &message->from.node, saved);
}

/*  ---- life ---------------------------------------------------------------------------------- */

/*  Returns whether the part may still come. */
static bool is_awaited (part_orders_t *self, const context_t *ctx, part_order_t *part)
{
    const int64_t now_ns = context_now (ctx);
    if (part->state != PART_WORKING)
        return false;
    if (part->asked_ns && now_ns - part->asked_ns > MS_TO_NS (SILENCE_MS))
        fail_part (self, part, "its worker does not answer");
    else if (now_ns - part->advanced_ns > MS_TO_NS (STANDSTILL_MS))
        fail_part (self, part, "its worker sends nothing to the masters");
    return part->state == PART_WORKING;
}

bool part_orders_poll (part_orders_t *self, context_t *ctx)
{
    address_t aggregator = address_local ("aggregator", 0);
    const int64_t now_ns = context_now (ctx);
    if (!self->order.tensors.count)
        return true;
    if (!self->begun_ns) {
        self->begun_ns = now_ns | 1;
        self->order.number = context_random (ctx);
    }
    bool waits = !self->parts.count && now_ns - self->begun_ns < MS_TO_NS (SILENCE_MS);
    if (!self->parts.count && !waits)
        note_failure (self, "this worker does not tell where the aggregators are");
    for (size_t i = 0; i < self->parts.count; i++)
        waits |= is_awaited (self, ctx, &self->parts.items[i]);
    /*  A newer version is of no use without all of its parts. */
    waits &= !(*self->failure && self->order.wants_names);
    if (waits && now_ns >= self->next_ns) {
        self->next_ns = now_ns + MS_TO_NS (REPEAT_MS);
        context_send (ctx, &aggregator, &part_holders_get_record,
                      &(part_holders_get_t){self->order.job_id});
    }
    return !waits;
}

void part_orders_end (part_orders_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->parts.count; i++)
        withdraw (self, ctx, &self->parts.items[i]);
    for (size_t i = 0; i < self->parts.count; i++) {
        hang_up (ctx, &self->parts.items[i]);
        buffer_free (&self->parts.items[i].names);
    }
    array_free (&self->parts);
    *self = (part_orders_t){0};
}

/*  ---- results ------------------------------------------------------------------------------- */

size_t part_orders_count_chunks (const part_orders_t *self)
{
    size_t count = 0;
    for (size_t i = 0; i < self->order.tensors.count; i++)
        count += count_chunks (&self->order.tensors.items[i]);
    return count;
}

bool part_orders_name_chunks (const part_orders_t *self, record_key_t *ret_names)
{
    const size_t parts = self->parts.count;
    if (!parts || *self->failure || !self->order.wants_names)
        return false;
    for (size_t part = 0; part < parts; part++)
        if (self->parts.items[part].state != PART_DONE)
            return false;
    for (size_t part = 0; part < parts; part++) {
        const record_key_t *name = (const record_key_t *)self->parts.items[part].names.data;
        for (size_t i = 0, first = 0; i < self->order.tensors.count; i++) {
            const size_t count = count_chunks (&self->order.tensors.items[i]);
            for (size_t chunk = part; chunk < count; chunk += parts)
                ret_names[first + chunk] = *name++;
            first += count;
        }
    }
    return true;
}

uint64_t part_orders_count_stored (const part_orders_t *self)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < self->parts.count; i++)
        bytes += self->parts.items[i].stored;
    return bytes;
}

int64_t part_orders_find_busy_ms (const part_orders_t *self)
{
    uint64_t busy_ms = 0;
    for (size_t i = 0; i < self->parts.count; i++)
        if (self->parts.items[i].busy_ms > busy_ms)
            busy_ms = self->parts.items[i].busy_ms;
    return (int64_t)busy_ms;
}
