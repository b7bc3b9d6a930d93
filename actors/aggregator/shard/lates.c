/*  lates - gradients that have missed their update */
#include "actors/aggregator/shard/lates.h"

#include "actors/aggregator/shard/answers.h"

late_t *lates_find (const slot_t *slot, size_t member, uint64_t step)
{
    for (size_t i = 0; i < slot->lates.count; i++)
        if (slot->lates.items[i].member == member && slot->lates.items[i].summand.step == step)
            return &slot->lates.items[i];
    return NULL;
}

late_t *lates_add (part_t *self, slot_t *slot, size_t member, const summand_t *summand)
{
    if (!quota_take (&self->store.quota, summand->payload->size))
        return NULL;
    tally_t *tally = slot_tally (slot, member);
    tally->accepted = summand->step > tally->accepted ? summand->step : tally->accepted;
    late_t *late = array_add (&slot->lates);
    *late = (late_t){.member = member, .summand = *summand};
    payload_retain (late->summand.payload);
    self->store.lates++;
    return late;
}

void lates_answer (part_t *self, context_t *ctx, series_t *series, size_t local, late_t *late)
{
    place_t newest = series_newest (series, local);
    if (!late->ticket || !newest.round || newest.step->terms.step < late->summand.step)
        return;
    answer_deliver (self, ctx, &newest, late->member,
                    &(contribution_t){.own = {.step = late->summand.step},
                                      .ticket = late->ticket,
                                      .has_base = late->has_base,
                                      .missed = true});
    late->ticket = 0;
}

place_t lates_finish_round (part_t *self, context_t *ctx, const place_t *place)
{
    series_t *series = place->series;
    size_t local = place->local;
    place_t next = answer_finish_round (self, ctx, place);
    slot_t *slot = self->store.lates ? series_slot (series, local) : NULL;
    for (size_t i = slot ? slot->lates.count : 0; i > 0; i--) {
        late_t *late = &slot->lates.items[i - 1];
        bool is_counted = late->summand.step <= slot_tally (slot, late->member)->counted;
        if (is_counted || late->is_copied)
            lates_answer (self, ctx, series, local, late);
        if (is_counted && late->transfer)
            uplink_cancel (&self->up, late->transfer);
        if (is_counted)
            store_remove_late (&self->store, slot, i - 1);
    }
    return next;
}
