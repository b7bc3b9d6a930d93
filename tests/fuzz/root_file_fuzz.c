/*  A file with root keys, and a worker's membership with its renewal. */
#include "actors/roots/root_file.h"

#include <assert.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    arena_t arena = {.limit = 0};
    saved_roots_t saved;
    membership_renewal_t renewal;
    nexus_error_t error;
    if (root_file_parse ((const char *)data, size, &arena, &saved, &error) == 0)
        assert (!saved.chain.links.count ||
                root_chain_trusts (&saved.chain, root_chain_current (&saved.chain)));
    if (record_decode (&membership_renewal_record, data, size, &arena, &renewal, &error) == 0)
        (void)root_check_renewal (&renewal, &renewal.certificate, &error);
    arena_reset (&arena);
    return 0;
}
