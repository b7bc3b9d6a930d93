/*  submit - sends a job whose files the masters have */
#pragma once

#include "actors/protocol/messages/job.h"
#include "cli/client/client.h"
#include "cli/client/job_draft.h"
#include "cli/common/options.h"

/*  Submits the job and prints its ID, as --dry-run, --wait and --json say. Returns the command's exit code. */
int submit_send_job (client_t *client, const options_t *options, const job_spec_t *spec,
                     arena_t *arena);

/*  Sends the files of a job, unless the command has --dry-run, and completes the job by what they
    contain. Prints errors. Returns 0 or the command's exit code. */
int submit_send_files (client_t *client, const options_t *options, job_draft_t *source,
                       arena_t *arena);
