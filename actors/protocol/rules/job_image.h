/*  job_image - checks and splits the name and the digest of a job's image */
#pragma once

#include "actors/protocol/messages/job.h"

/*  The exit code of a set-up if the registry has refused the image's name or the password. */
enum { JOB_IMAGE_EXIT_REFUSED = 78 };

/*  Adds a fault unless the image is empty or [docker://][HOST[:PORT]/]PATH[:TAG][@sha256:HEX]. */
void job_image_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);
/*  Returns true if the job waits for the digest of its image, and this text (or NULL) is one. */
bool job_image_takes_digest (const job_t *job, const char *text);

#define IMAGE_DIGEST_PREFIX "sha256:"
enum { IMAGE_DIGEST_SIZE = sizeof (IMAGE_DIGEST_PREFIX) + 64 }; /* with the zero byte */

typedef struct {
    const char *registry;   /* HOST or HOST:PORT */
    const char *repository; /* as it was written, without tag and digest */
    const char *tag;        /* "latest" if it has none */
    const char *digest;     /* or "" */
    bool is_local;          /* the registry is on loopback. As for Docker, it needs no TLS */
} image_name_t;

/*  Takes any text. skopeo knows Docker's short forms, so they stay. */
image_name_t job_image_split (const char *name, arena_t *arena);
bool job_image_is_digest (const char *text);
