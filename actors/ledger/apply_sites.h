/*  apply_sites - commands that change prices and measurements of sites, and the costs of jobs */
#pragma once

#include "actors/ledger/application.h"
#include "actors/protocol/tables/site.h"

int apply_set_site (application_t *self, const void *body);
int apply_measure_sites (application_t *self, const void *body);
int apply_charge_traffic (application_t *self, const void *body);

/*  Charges a job for the time until now, and notes what its ranks cost from now on.
    application_update_phase calls it. It writes only if that has changed. */
void application_price_job (application_t *self, const job_state_t *state);
