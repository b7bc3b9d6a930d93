/*  survey - the actor of a master that measures the paths between sites

    On the leader it has round trips and links tested, asks workers which ways their jobs use, finds rates and
    charges in their traffic, and writes what has changed into the ledger (actors/protocol/tables/site.h). On every master it shows the ledger's prices and
    paths as metrics.

    Sends: probe_ask, echo_ask and paths_get to workers; link_tests to the scheduler; the commands measure_sites and charge_traffic.
    Takes: leadership, ledger_changed, site_traffic.
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct {
    tables_t *tables;
} survey_args_t;

extern const behaviour_t survey_behaviour; /* "survey" */
