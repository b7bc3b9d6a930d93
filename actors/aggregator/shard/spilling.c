/*  spilling - moves the arrays that a merge needs once in a cycle to a file */
#include "actors/aggregator/shard/spilling.h"

#include "runtime/planted.h"

/*  Memory is given back after new versions of so many bytes, and this share of the shard. */
enum { GIVE_BACK_BYTES = 32 << 20, GIVE_BACK_SHARE = 32 };

payload_t *spilling_new (const void *data, size_t size)
{
    uint8_t *bytes;
    if (!size)
        return NULL;
    payload_t *array = payload_alloc (size, &bytes);
    memcpy (bytes, data, size);
    return array;
}

void spilling_put (part_t *self, payload_t **array)
{
    nexus_error_t error;
    if (!self->spill || self->store.quota.bytes <= self->args->host->resident_bytes ||
        !spill_count_resident (*array) || spill_write (self->spill, array, &error) == 0 ||
        self->store.lacks_disk)
        return;
    self->store.lacks_disk = true;
    log_warning (self->log, "an aggregator needs more memory, because it cannot use the disk",
                 LOG_TEXT ("job", self->job_id), LOG_UINT ("shard", self->index),
                 LOG_TEXT ("reason", error.text));
}

static void read_array (part_t *self, const payload_t *array, uint8_t *to)
{
    if (spill_read (array, to, &self->fault) < 0 ||
        (PLANTED (SPILLED_IS_LOST) && spill_is_spilled (array)))
        memset (to, 0, array->size);
}

payload_t *spilling_join (part_t *self, payload_t *const *arrays, size_t count)
{
    uint8_t *data;
    size_t size = 0;
    for (size_t i = 0; i < count; i++)
        size += arrays[i] ? arrays[i]->size : 0;
    if (arrays[0] && arrays[0]->size == size && !spill_is_spilled (arrays[0]))
        return payload_retain (arrays[0]);
    payload_t *all = size ? payload_alloc (size, &data) : NULL;
    for (size_t i = 0; all && i < count; i++)
        if (arrays[i]) {
            read_array (self, arrays[i], data);
            data += arrays[i]->size;
        }
    return all;
}

payload_t *spilling_load (part_t *self, payload_t *array)
{
    return spilling_join (self, &array, 1);
}

float *spilling_open (part_t *self, payload_t **array, size_t count)
{
    payload_t *before = *array;
    size_t size = count * sizeof (float);
    if (!before || before->size != size || spill_is_spilled (before)) {
        uint8_t *data;
        *array = payload_alloc (size, &data);
        if (before && before->size == size)
            read_array (self, before, data);
        else
            memset (data, 0, size);
        payload_release (&before);
    }
    return (float *)(uintptr_t)(*array)->data;
}

void spilling_give_back (part_t *self)
{
    const store_t *store = &self->store;
    uint64_t replaced = (store->versions - self->given_back) * store->args.chunk_bytes;
    if (replaced < GIVE_BACK_BYTES + store->quota.bytes / GIVE_BACK_SHARE)
        return;
    self->given_back = store->versions;
    if (spill_count_bytes (self->spill))
        memory_give_back ();
}

/*  ---- the parameters of fixed jobs ----------------------------------------------------------- */

/*  The other optimizers run in each step of a training, which must not wait for a file. */
static bool is_merge (const round_terms_t *terms)
{
    return terms->operation == OPERATION_UPDATE && terms->update.optimizer == OPTIMIZER_OUTER;
}

void spilling_put_slot (part_t *self, const place_t *place)
{
    slot_t *slot = series_slot (place->series, place->local);
    for (size_t i = 0; i < SLOT_ARRAYS && is_merge (&place->step->terms); i++)
        spilling_put (self, &slot->arrays[i]);
    store_count_slot (&self->store, slot);
}

void spilling_put_results (part_t *self, const place_t *place)
{
    const round_terms_t *terms = &place->step->terms;
    if (!is_merge (terms))
        return;
    spilling_put (self, &place->round->encoded);
    if (!spill_count_resident (series_find_base (place)))
        return;
    place_t before = series_place (place->series, terms->step - 1, place->local);
    spilling_put (self, &before.round->result);
    if (spill_is_spilled (before.round->result))
        store_count_spilled (&self->store, &before);
}

/*  Returns a copy of the next floats; NULL if there are none. */
payload_t *spilling_take (const uint8_t **data, size_t count)
{
    payload_t *copy = spilling_new (*data, count * sizeof (float));
    *data += count * sizeof (float);
    return copy;
}
