/*  job_diloco - a job whose command gets DiLoCo without a change

    Pure. The worker gives the ranks NEXUS_DILOCO, with which nexus/_tools.py joins the command's trainer.
    actors/executor/process/join_file.h says whether that has happened.
*/
#pragma once

#include "actors/protocol/messages/job.h"

/*  Adds what is wrong with the fields diloco and diloco_options to faults. */
void job_diloco_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);

/*  Returns the options that the job sets, as a JSON object in the arena; or NULL without memory. */
const char *job_diloco_format_options (const job_spec_t *spec, arena_t *arena);
