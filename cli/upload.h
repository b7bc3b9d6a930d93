/*  upload - sends the files of a job to the masters

    Only chunks that the masters do not have are sent, so an upload that was interrupted continues
    where it has stopped. The first chunks travel while later ones are still read and named.
*/
#pragma once

#include "cli/client.h"
#include "cli/job_source.h"

/*  Sends the files of the job, and sets its bundle. */
int upload_files (client_t *client, const options_t *options, job_source_t *source, arena_t *arena,
                  nexus_error_t *error);

/*  Checks the files and completes the job as upload_files does, but sends nothing and sets no bundle. */
int upload_rehearse (client_t *client, const options_t *options, job_source_t *source,
                     arena_t *arena, nexus_error_t *error);
