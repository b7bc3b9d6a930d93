/*  job_backend - finds out if a job with launch: torchrun uses the backend "nexus" */
#pragma once

#include "actors/protocol/job.h"

/*  Gives the job the label "backend: nexus" if it has no such label, and a Python file that its command
    names calls init_process_group with that backend and no other. Relative paths begin in the folder. */
void job_backend_label (job_spec_t *spec, const char *folder, arena_t *arena);
