/*  transfers - turns what workers have sent into rates of routes, and charges for jobs

    A charge is proposed until the ledger has it, and is applied once. A master that dies loses the
    charges of its last seconds.
*/
#pragma once

#include "actors/protocol/messages/traffic.h"
#include "actors/survey/routes.h"

enum {
    TRANSFERS_PERIOD_MS = 5000,
    TRANSFERS_CHARGES_MAX = 4096, /* in a command */
    TRANSFERS_WAITING_MAX = 16384
};

typedef struct {
    char job_id[64], site[64];
    uint64_t bytes;
} charge_t;
typedef ARRAY (charge_t) charges_t;

/*  All zero: empty. */
typedef struct {
    charges_t waiting, sent;
    client_command_t once; /* identifies the command for `sent` */
    uint64_t proposal;     /* 0: none is open */
    unsigned tries;        /* of that command, with an unknown result */
    int64_t due_ns;
} transfers_t;

void transfers_take (transfers_t *self, const site_traffic_t *traffic, const survey_nodes_t *nodes,
                     routes_t *routes);
/*  Proposes the charges if that is due. applied: the index of this master's ledger. */
void transfers_charge (transfers_t *self, context_t *ctx, uint64_t applied);
/*  Returns false if the reply is not the result of that. */
bool transfers_take_reply (transfers_t *self, const message_t *reply);
void transfers_clear (transfers_t *self);
