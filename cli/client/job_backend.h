/*  job_backend - finds out if a job with launch: torchrun uses the backend "nexus" */
#pragma once

#include "actors/protocol/messages/job.h"

/*  Returns whether the file calls init_process_group with that backend and no other. */
bool job_backend_is_nexus (const char *path);

/*  Gives the job the label "backend: nexus" if it has no such label, and its command has "-m nexus.torch" or
    names a Python file or module that calls init_process_group with that backend and no other. Relative paths
    begin in the folder. bindings/python/nexus/_client/job_backend.py follows the same rules. */
void job_backend_label (job_spec_t *spec, const char *folder, arena_t *arena);
