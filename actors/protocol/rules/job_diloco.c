/*  job_diloco - a job whose command gets DiLoCo without a change */
#include "actors/protocol/rules/job_diloco.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { EVERY_MIN = 20 }; /* that Nexus chooses after the start: INTERVALS of nexus/torch/core/exchange/recipe.py */

void job_diloco_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    const diloco_options_t *options = &spec->diloco_options;
    const int64_t every = options->every ? (int64_t)options->every : EVERY_MIN;
    if (!spec->diloco) {
        const char *set = job_diloco_format_options (spec, arena);
        if (set && strcmp (set, "{}") != 0)
            record_fault (faults, arena, "diloco_options", 0,
                          "has no effect alone: add --diloco (diloco: true in a job file)");
        return;
    }
    if (spec->launch == LAUNCH_TORCHRUN)
        record_fault (faults, arena, "launch", 0,
                      "torchrun makes one world of all ranks, but with diloco each rank trains by "
                      "itself between two exchanges: remove one of the two");
    if (options->overlap >= every)
        record_fault (faults, arena, "diloco_options.overlap", 0,
                      "expected less than the %" PRId64 " steps between two exchanges, found %" PRId64
                      ": lower it, or raise every",
                      every, options->overlap);
    if (options->outer_momentum >= 1 || (options->outer_momentum < 0 && options->outer_momentum > -1))
        record_fault (faults, arena, "diloco_options.outer_momentum", 0,
                      "expected at least 0 and less than 1, found %g", options->outer_momentum);
}

const char *job_diloco_format_options (const job_spec_t *spec, arena_t *arena)
{
    json_t *json = record_to_json (&diloco_options_record, &spec->diloco_options, RECORD_REQUEST);
    char *text = json_dumps (json, JSON_COMPACT);
    const char *result = text ? arena_strdup (arena, text) : NULL;
    free (text);
    json_decref (json);
    return result;
}
