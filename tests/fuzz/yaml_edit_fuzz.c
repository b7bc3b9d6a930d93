/*  A worker.yaml that its owner has edited, and that options then change. */
#include "actors/protocol/messages/config.h"
#include "cli/setup/yaml_edit.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    const char *text = size ? (const char *)data : "";
    record_faults_t faults = {.count = 0};
    record_pair_t label = {"disk", "ssd"};
    worker_config_t before;
    buffer_t out = {0};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    if (!record_from_yaml (&worker_config_record, text, size, 0, &arena, &before, &faults)) {
        if (!yaml_edit (&worker_config_record, text, size, &before, &before, &out) ||
            out.size != size || memcmp (out.data, text, size) != 0)
            abort ();
        worker_config_t after = before;
        after.dir = "/moved";
        after.resources.cpu = 0.5;
        after.lane.bind = "none";
        after.labels = (record_map_t){&label, 1};
        after.master_urls.count = 0;
        buffer_clear (&out);
        (void)yaml_edit (&worker_config_record, text, size, &before, &after, &out);
    }
    buffer_free (&out);
    arena_reset (&arena);
    return 0;
}
