/*  task_secrets - reads the secrets in a task_order: NAME=value and a zero byte for each */
#pragma once

#include "actors/protocol/messages/cluster.h"

/*  Returns the value of the secret at *offset, and moves *offset to the next one. Begin with 0. Returns
    NULL after the last secret, and at bytes that have another form. */
const char *task_secrets_next (const record_bytes_t *secrets, size_t *offset);

/*  Returns the value of a secret, or NULL. */
const char *task_secrets_find (const record_bytes_t *secrets, const char *name);

/*  Returns -1 with the reason if the order lacks a secret that its job names. */
int task_secrets_check (const task_order_t *order, nexus_error_t *error);
