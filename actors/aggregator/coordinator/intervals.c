#include "actors/aggregator/coordinator/intervals.h"

#include <assert.h>

/*  Returns the index of the first interval that has a number of at least this one. */
static size_t find_interval (const intervals_t *self, uint64_t number)
{
    size_t low = 0, high = self->count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (self->items[middle].stop > number)
            high = middle;
        else
            low = middle + 1;
    }
    return low;
}

void intervals_add (intervals_t *self, uint64_t start, uint64_t stop)
{
    if (start >= stop)
        return;
    const size_t first = start ? find_interval (self, start - 1) : 0;
    size_t end = first;
    for (; end < self->count && self->items[end].start <= stop; end++) {
        start = least_of (start, self->items[end].start);
        stop = most_of (stop, self->items[end].stop);
    }
    if (end == first) {
        (void)array_insert (self, first);
    } else {
        memmove (self->items + first + 1, self->items + end,
                 (self->count - end) * sizeof (interval_t));
        self->count -= end - first - 1;
    }
    self->items[first] = (interval_t){start, stop};
}

void intervals_remove (intervals_t *self, uint64_t start, uint64_t stop)
{
    if (start < stop)
        intervals_subtract (self, &(intervals_t){&(interval_t){start, stop}, 1, 1});
}

void intervals_unite (intervals_t *self, const intervals_t *other)
{
    for (size_t i = 0; i < other->count; i++)
        intervals_add (self, other->items[i].start, other->items[i].stop);
}

void intervals_subtract (intervals_t *self, const intervals_t *other)
{
    intervals_t rest = {0};
    if (!other->count)
        return;
    for (size_t i = 0; i < self->count; i++) {
        interval_t left = self->items[i];
        for (size_t k = find_interval (other, left.start);
             k < other->count && other->items[k].start < left.stop; k++) {
            if (other->items[k].start > left.start)
                *array_add (&rest) = (interval_t){left.start, other->items[k].start};
            left.start = other->items[k].stop;
        }
        if (left.start < left.stop)
            *array_add (&rest) = left;
    }
    array_free (self);
    *self = rest;
}

void intervals_assign (intervals_t *self, const intervals_t *other)
{
    self->count = 0;
    intervals_append (self, other);
}

void intervals_append (intervals_t *self, const intervals_t *other)
{
    for (size_t i = 0; i < other->count; i++)
        *array_add (self) = other->items[i];
}

static int compare_intervals (const void *a, const void *b)
{
    const interval_t *first = a, *second = b;
    return (first->start > second->start) - (first->start < second->start);
}

void intervals_sort (intervals_t *self)
{
    size_t last = 0;
    if (!self->count)
        return;
    qsort (self->items, self->count, sizeof (interval_t), compare_intervals);
    for (size_t i = 1; i < self->count; i++)
        if (self->items[i].start <= self->items[last].stop)
            self->items[last].stop = most_of (self->items[last].stop, self->items[i].stop);
        else
            self->items[++last] = self->items[i];
    self->count = last + 1;
}

uint64_t intervals_size (const intervals_t *self)
{
    return intervals_size_within (self, 0, UINT64_MAX);
}

uint64_t intervals_size_within (const intervals_t *self, uint64_t start, uint64_t stop)
{
    uint64_t size = 0;
    for (size_t i = find_interval (self, start); i < self->count && self->items[i].start < stop;
         i++)
        size += least_of (stop, self->items[i].stop) - most_of (start, self->items[i].start);
    return size;
}

interval_t intervals_take_first (intervals_t *self, uint64_t size)
{
    assert (self->count);
    interval_t *first = self->items;
    const interval_t taken = {first->start,
                              first->start + least_of (size, first->stop - first->start)};
    first->start = taken.stop;
    if (first->start == first->stop)
        array_remove (self, 0);
    return taken;
}

interval_t intervals_take_last (intervals_t *self, uint64_t size)
{
    assert (self->count);
    interval_t *last = &self->items[self->count - 1];
    const interval_t taken = {last->stop - least_of (size, last->stop - last->start), last->stop};
    last->stop = taken.start;
    self->count -= last->start == last->stop;
    return taken;
}

record_ints_t intervals_encode (const intervals_t *self, size_t count_max, arena_t *arena)
{
    const size_t count = least_of (self->count, count_max);
    record_ints_t pairs = {count ? arena_alloc (arena, 2 * count * sizeof (int64_t)) : NULL, 0};
    uint64_t end = 0;
    for (size_t i = 0; pairs.items && i < count; end = self->items[i++].stop) {
        pairs.items[pairs.count++] = (int64_t)(self->items[i].start - end);
        pairs.items[pairs.count++] = (int64_t)(self->items[i].stop - self->items[i].start);
    }
    return pairs;
}

bool intervals_are_valid (const record_ints_t *pairs)
{
    int64_t room = INT64_MAX;
    for (size_t i = 0; i < pairs->count; room -= pairs->items[i++])
        if (pairs->items[i] < (i ? 1 : 0) || pairs->items[i] > room)
            return false;
    return pairs->count % 2 == 0;
}

void intervals_decode (intervals_t *self, const record_ints_t *pairs)
{
    uint64_t end = 0;
    self->count = 0;
    for (size_t i = 0; i + 1 < pairs->count; i += 2) {
        const uint64_t start = end + (uint64_t)pairs->items[i];
        end = start + (uint64_t)pairs->items[i + 1];
        *array_add (self) = (interval_t){start, end};
    }
}
