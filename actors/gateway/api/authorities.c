/*  authorities - the operation that tells clients which certificates to trust */
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/tls/tls_authority.h"

#include <string.h>

int api_get_authorities (call_t *call)
{
    authorities_t *output = call->output;
    const cluster_root_t *trusted[ROOTS_TRUSTED_MAX];
    buffer_t text = {0};
    size_t count = roots_trusted (call->roots, trusted);
    int rc = tls_authority_write_all (trusted, count, &text, &call->error);
    if (rc == 0)
        output->pem = (record_bytes_t){
            memcpy (arena_alloc (&call->arena, text.size), text.data, text.size), text.size};
    buffer_free (&text);
    return rc;
}
