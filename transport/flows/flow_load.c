#include "transport/flows/flow_load.h"

enum {
    WINDOW_MIN = 2 * FLOW_UNIT, /* one piece is sent while another one is acknowledged */
    DURATION_US_MAX = 60000000
};

flow_load_t flow_load_make (int64_t now_us, int64_t horizon_us)
{
    /*  A guess of little weight: two units in each horizon. */
    return (flow_load_t){.open = true,
                         .carried = FLOW_UNIT / 2.0,
                         .busy_us = (double)horizon_us / 4,
                         .measured_us = now_us};
}

/*  Neither the pause between two bursts nor a small message says anything about the rate. */
void flow_load_measure (flow_load_t *self, int64_t now_us, int64_t horizon_us)
{
    double elapsed_us = (double)(now_us - self->measured_us);
    self->measured_us = now_us;
    if (self->bytes < FLOW_UNIT / 2)
        return;
    double kept = (double)horizon_us / ((double)horizon_us + 2 * elapsed_us);
    self->carried *= kept;
    self->busy_us = (self->busy_us + elapsed_us) * kept;
}

static void expect_next (flow_load_t *self, int64_t now_us)
{
    self->moved_us = now_us;
    self->expected_us =
        self->flights.count ? flow_load_duration_us (self, self->flights.items[0].size) : 0;
}

void flow_load_push (flow_load_t *self, const flight_t *flight, int64_t now_us)
{
    *array_add (&self->flights) = *flight;
    self->bytes += flight->size;
    if (self->flights.count == 1)
        expect_next (self, now_us);
}

flight_t flow_load_pop (flow_load_t *self, int64_t now_us)
{
    flight_t flight = self->flights.items[0];
    array_remove (&self->flights, 0);
    if (self->bytes >= FLOW_UNIT / 2)
        self->carried += (double)flight.size;
    self->bytes -= flight.size;
    self->acknowledged++;
    self->late = false;
    expect_next (self, now_us);
    return flight;
}

uint64_t flow_load_window (const flow_load_t *self, int64_t horizon_us)
{
    return WINDOW_MIN + (uint64_t)(self->carried * (double)horizon_us / (self->busy_us + 1));
}

int64_t flow_load_duration_us (const flow_load_t *self, uint64_t bytes)
{
    double us = (double)bytes * self->busy_us / (self->carried + 1);
    return us < DURATION_US_MAX ? (int64_t)us : DURATION_US_MAX;
}

int64_t flow_load_silence_us (const flow_load_t *self, int64_t now_us)
{
    return self->flights.count ? now_us - self->moved_us : 0;
}
