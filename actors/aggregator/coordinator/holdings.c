#include "actors/aggregator/coordinator/holdings.h"

#include "actors/protocol/messages/coordination.h"

void holdings_free (holdings_t *self)
{
    array_free (&self->queued);
    array_free (&self->issued);
    array_free (&self->unmerged);
    array_free (&self->news);
    array_free (&self->told);
}

void holdings_set_queue (holdings_t *self, const record_ints_t *leased, const intervals_t *done)
{
    intervals_t begun = {0};
    for (size_t i = 0; i < self->issued.count; i++)
        intervals_add (&begun, self->issued.items[i].range.start, self->issued.items[i].range.stop);
    holdings_list_unmerged (self, &begun);
    intervals_decode (&self->queued, leased);
    intervals_subtract (&self->queued, &begun);
    intervals_subtract (&self->queued, done);
    array_free (&begun);
}

interval_t holdings_issue (holdings_t *self, uint64_t size)
{
    const uint64_t batch = self->queued.items[0].start & COORDINATION_BATCHES_MAX;
    const interval_t range =
        intervals_take_first (&self->queued, least_of (size, COORDINATION_BATCHES_MAX + 1 - batch));
    *array_add (&self->issued) = (issued_t){range, range.start};
    return range;
}

issued_t *holdings_find_issued (const holdings_t *self, interval_t range)
{
    for (size_t i = 0; i < self->issued.count; i++)
        if (self->issued.items[i].range.start == range.start &&
            self->issued.items[i].range.stop == range.stop)
            return &self->issued.items[i];
    return NULL;
}

interval_t holdings_train (holdings_t *self, issued_t *issued, uint64_t batches, uint64_t sends)
{
    const interval_t range = {issued->next, issued->next + batches};
    const size_t count = self->unmerged.count;
    unmerged_t *items = self->unmerged.items;
    const uint64_t first_sends = self->part.is_begun ? self->part.sends : sends;
    const bool continues =
        count && items[count - 1].sends == sends && items[count - 1].range.stop == range.start;
    if (!self->part.is_rejected && continues)
        items[count - 1].range.stop = range.stop;
    else if (!self->part.is_rejected)
        *array_add (&self->unmerged) = (unmerged_t){range, sends, first_sends};
    self->part.is_begun = self->part.is_rejected = false;
    issued->next = range.stop;
    if (issued->next == issued->range.stop)
        array_remove (&self->issued, (size_t)(issued - self->issued.items));
    return range;
}

void holdings_train_part (holdings_t *self, uint64_t sends)
{
    if (!self->part.is_begun)
        self->part.sends = sends;
    self->part.is_begun = true;
}

void holdings_reject (holdings_t *self, uint64_t first, uint64_t end)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->unmerged.count; i++)
        if (self->unmerged.items[i].sends < first || self->unmerged.items[i].first_sends >= end)
            self->unmerged.items[kept++] = self->unmerged.items[i];
    self->unmerged.count = kept;
    self->part.is_rejected |= self->part.is_begun && self->part.sends < end;
}

void holdings_merge (holdings_t *self, uint64_t end, intervals_t *done)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->unmerged.count; i++) {
        const unmerged_t item = self->unmerged.items[i];
        if (item.sends >= end) {
            self->unmerged.items[kept++] = item;
            continue;
        }
        intervals_add (&self->news, item.range.start, item.range.stop);
        intervals_add (done, item.range.start, item.range.stop);
    }
    self->unmerged.count = kept;
    done->count = least_of (done->count, COORDINATION_GROUP_RANGES_MAX);
}

void holdings_list_leased (const holdings_t *self, intervals_t *places)
{
    intervals_unite (places, &self->queued);
    for (size_t i = 0; i < self->issued.count; i++)
        intervals_add (places, self->issued.items[i].next, self->issued.items[i].range.stop);
}

void holdings_list_unmerged (const holdings_t *self, intervals_t *places)
{
    for (size_t i = 0; i < self->unmerged.count; i++)
        intervals_add (places, self->unmerged.items[i].range.start,
                       self->unmerged.items[i].range.stop);
}

void holdings_tell (holdings_t *self, uint64_t sequence, intervals_t *places)
{
    if (!self->told.count) {
        intervals_assign (&self->told, &self->news);
        self->news.count = 0;
        self->told_sequence = sequence;
    }
    intervals_unite (places, &self->told);
    intervals_unite (places, &self->news);
}

void holdings_confirm (holdings_t *self, uint64_t sequence)
{
    if (sequence >= self->told_sequence)
        self->told.count = 0;
}
