/*  lane_plan - where the data lane of a worker listens */
#pragma once

#include "actors/protocol/messages/config.h"

typedef struct {
    const char *endpoints[2]; /* the first is for other machines */
    size_t count;             /* 0: this worker has no lane */
    bool may_move;            /* if the port is taken, any other one will do */
} lane_plan_t;

/*  The last endpoint always takes connections to 127.0.0.1, which ranks, doors and tunnels use. */
lane_plan_t lane_plan (const lane_config_t *config);
/*  Gives up the usual port. Returns false if the port was configured. */
bool lane_plan_move (lane_plan_t *self);
