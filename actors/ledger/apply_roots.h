/*  apply_roots - commands that replace the cluster's root key (actors/protocol/tables/root.h) */
#pragma once

#include "actors/ledger/application.h"
#include "actors/protocol/tables/root.h"

int apply_set_roots (application_t *self, const void *body);
int apply_note_root_holder (application_t *self, const void *body);
int apply_reseal_secret (application_t *self, const void *body);
int apply_renew_membership (application_t *self, const void *body);

/*  Returns -1 with an error if the cluster has replaced its root, and does not trust this one. */
int application_check_root (application_t *self, const record_key_t *root);
/*  Returns -1 with an error if this change of the masters leaves the current root on a minority. */
int application_check_root_holders (application_t *self, const cluster_conf_t *before,
                                    const cluster_conf_t *after);
