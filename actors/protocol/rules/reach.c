#include "actors/protocol/rules/reach.h"

#include <stdio.h>

/* clang-format off */
#define RECORD_SELF worker_reach_t
RECORD_DEFINE (worker_reach, 330, 0, "Whether a master reaches a worker.", WORKER_REACH)
#undef RECORD_SELF
/* clang-format on */

uint64_t reach_version (const worker_t *worker)
{
    uint64_t version = worker->session + worker->door;
    for (size_t i = 0; i < worker->addresses.count; i++)
        for (const char *at = worker->addresses.items[i]; *at; at++)
            version = version * 31 + (uint8_t)*at;
    return version;
}

probe_ask_t reach_probe (const worker_t *worker, record_strings_t endpoints, uint64_t timeout_ms)
{
    return (probe_ask_t){.node = worker->key,
                         .endpoints = endpoints,
                         .timeout_ms = timeout_ms,
                         .credential = worker->credential,
                         .next_credential = worker->next_credential};
}

keyring_entry_t reach_keyring_entry (const group_host_t *host)
{
    keyring_entry_t entry = {.key = host->node,
                             .role = ROLE_WORKER,
                             .credential = host->credential,
                             .next_credential = host->next_credential};
    snprintf (entry.name, sizeof (entry.name), "%s", host->name ? host->name : "");
    return entry;
}
