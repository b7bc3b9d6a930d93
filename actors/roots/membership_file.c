/*  membership_file - the I/O actor that replaces a worker's membership after a rotation of the root */
#include "actors/roots/membership_file.h"

#include "actors/protocol/tables/root.h"
#include "runtime/durable_file.h"
#include "runtime/log_repeat.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

enum { CERTIFICATE_MAX = 1024 };

typedef struct {
    const char *path;
    log_repeat_t failed;
} membership_file_t;

static int renew (const char *path, const membership_renewal_t *renewal, nexus_error_t *error)
{
    uint8_t bytes[CERTIFICATE_MAX];
    FILE *file = fopen (path, "re");
    if (!file)
        return nexus_error_set (error, NEXUS_IO, "cannot read %s: %s", path, strerror (errno));
    const record_bytes_t held = {bytes, fread (bytes, 1, sizeof (bytes), file)};
    (void)fclose (file);
    if (root_check_renewal (renewal, &held, error))
        return -1;
    return file_replace (path, renewal->certificate.data, renewal->certificate.size, 0600, error);
}

static void membership_file_receive (void *state, context_t *ctx, const message_t *message)
{
    membership_file_t *self = state;
    const membership_renewal_t *renewal = message_body (message, membership_renewal);
    nexus_error_t error;
    if (message->role != ROLE_MASTER || !renewal)
        return;
    if (renew (self->path, renewal, &error) == 0) {
        log_info (context_log (ctx),
                  "the cluster has a new root key, and the membership is renewed",
                  LOG_NODE ("root", root_chain_current (&renewal->chain)));
        context_reply (ctx, message, &done_record, &(done_t){0});
        return;
    }
    if (log_repeat_due (&self->failed, context_now (ctx)))
        log_warning (context_log (ctx),
                     error.code == NEXUS_IO
                         ? "cannot store the new membership, and keeps trying. The worker works on"
                         : "cannot check the new membership. The worker works on with the old one. "
                           "For a new one, run nexus worker remove, and let it join again",
                     LOG_TEXT ("reason", error.text));
    context_reply_failure (ctx, message, error.code, "%s", error.text);
}

static int membership_file_start (void *state, context_t *ctx, const void *args,
                                  nexus_error_t *error)
{
    (void)ctx;
    (void)error;
    ((membership_file_t *)state)->path = args;
    return 0;
}

const behaviour_t membership_file_behaviour = {
    .name = "membership",
    .state_size = sizeof (membership_file_t),
    .start = membership_file_start,
    .receive = membership_file_receive,
};
