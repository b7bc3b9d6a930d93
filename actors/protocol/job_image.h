/*  job_image - checks the name and the digest of a job's image */
#pragma once

#include "actors/protocol/job.h"

/*  The exit code of a set-up if the registry has refused the image's name or the password. */
enum { JOB_IMAGE_EXIT_REFUSED = 78 };

/*  Adds a fault unless the image is empty or [docker://][HOST[:PORT]/]PATH[:TAG][@sha256:HEX]. */
void job_image_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);
/*  Returns true if the job waits for the digest of its image, and this text (or NULL) is one. */
bool job_image_takes_digest (const job_t *job, const char *text);
