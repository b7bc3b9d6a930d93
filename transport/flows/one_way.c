#include "transport/flows/one_way.h"

void one_way_note (one_way_t *self, int64_t difference_us, int64_t both_queues_us)
{
    if (!self->known || difference_us < self->least_us)
        self->least_us = difference_us;
    if (difference_us - self->least_us > both_queues_us) /* the clocks have drifted apart */
        self->least_us = difference_us - both_queues_us;
    self->known = true;
    self->queue_us = difference_us - self->least_us;
}
