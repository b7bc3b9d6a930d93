/*  anomalies - the actor of a master that raises anomalies

    It feeds the rules (rules.h), and proposes what they find. It changes nothing else.

        rule                  input                                   who proposes
        unexplained_traffic   the meters of workers (readings.h)      the leader
        worse_path            the same, and their paths               the leader
        guessing              the refusals of all masters             the leader
        flapping              the connections of this master          each master
        new_place             the same (sightings.h)                  each master
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct {
    tables_t *tables;
    const char *name; /* of this master */
} anomalies_args_t;

extern const behaviour_t anomalies_behaviour; /* "anomalies" */
