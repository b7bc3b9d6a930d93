/*  job_draft - a job whose files are still on this machine */
#pragma once

#include "actors/protocol/messages/bundle.h"

typedef struct {
    job_spec_t spec;
    const char *folder;  /* the first files of spec are relative to it; the others to "." */
    size_t folder_files; /* how many these are */
    record_strings_t named_files; /* those of them that the user has named (job_needs.h) */
    bundle_t base; /* files that the masters have: the job keeps those that its own do not replace */
    /*  Returns whether a file of the job is a reason for aggregators. NULL: the user has set their number. */
    bool (*wants_aggregators) (const char *path);
} job_draft_t;
