#include "runtime/ranges.h"

#include <assert.h>
#include <stdbool.h>

static uint64_t round_up (uint64_t size)
{
    return (size + 63) & ~(uint64_t)63;
}

void ranges_init (ranges_t *self, uint64_t begin, uint64_t end)
{
    assert (begin && begin < end);
    *self = (ranges_t){.end = end};
    *array_add (&self->free) = (range_t){begin, end};
}

void ranges_clear (ranges_t *self)
{
    array_free (&self->free);
}

uint64_t ranges_alloc (ranges_t *self, uint64_t size)
{
    if (!size || size > self->end)
        return 0;
    size = round_up (size);
    for (size_t i = 0; i < self->free.count; i++) {
        range_t *range = &self->free.items[i];
        if (range->end - range->begin < size)
            continue;
        uint64_t begin = range->begin;
        range->begin += size;
        if (range->begin == range->end)
            array_remove (&self->free, i);
        return begin;
    }
    return 0;
}

void ranges_free (ranges_t *self, uint64_t begin, uint64_t size)
{
    uint64_t end = begin + round_up (size);
    size_t low = 0, high = self->free.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (self->free.items[middle].begin < begin)
            low = middle + 1;
        else
            high = middle;
    }
    range_t *before = low ? &self->free.items[low - 1] : NULL;
    range_t *after = low < self->free.count ? &self->free.items[low] : NULL;
    assert ((!before || before->end <= begin) && (!after || end <= after->begin));
    bool joins_before = before && before->end == begin, joins_after = after && after->begin == end;
    if (joins_before && joins_after) {
        before->end = after->end;
        array_remove (&self->free, low);
    } else if (joins_before)
        before->end = end;
    else if (joins_after)
        after->begin = begin;
    else
        *array_insert (&self->free, low) = (range_t){begin, end};
}

uint64_t ranges_used_end (const ranges_t *self)
{
    const range_t *last = self->free.count ? &self->free.items[self->free.count - 1] : NULL;
    return last && last->end == self->end ? last->begin : self->end;
}
