/*  node - the root actor of a node, and what masters and workers share */
#include "actors/node/node.h"

#include "actors/executor/messages.h"
#include "actors/protocol/messages/departure.h"
#include "actors/protocol/known_masters.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    CONFIG_SIZE_MAX = 1 << 20,
    LOGS_MS = 60000,     /* for the masters to get the end of each log */
    LAST_REPORT_MS = 100 /* time for "agent" and "link" to send the last report to the masters */
};

/*  ---- the root actor -------------------------------------------------------------------- */

typedef struct {
    const node_args_t *args;
    uint64_t flush; /* the request to "logs"; 0: none */
} node_t;

static int node_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    node_t *self = state;
    self->args = args;
    for (size_t i = 0; i < self->args->count; i++)
        if (context_spawn (ctx, &self->args->children[i], error))
            return nexus_error_prefix (error, "%s: ", self->args->children[i].name);
    address_t link = address_local ("link", 0);
    for (size_t i = 0; i < self->args->dial_count; i++)
        context_send (ctx, &link, &link_dial_record, &self->args->dials[i]);
    return 0;
}

static void node_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    (void)state, (void)id, (void)data;
    context_stop (ctx);
}

static void node_receive (void *state, context_t *ctx, const message_t *message)
{
    node_t *self = state;
    const tasks_stopped_t *stopped =
        message->role == ROLE_LOCAL ? message_body (message, tasks_stopped) : NULL;
    address_t logs = address_local ("logs", 0);
    address_t agent = address_local ("agent", 0);
    const bool is_flushed = message->flags & MESSAGE_REPLY && message->correlation == self->flush;
    if (stopped && !stopped->now)
        self->flush = context_request (ctx, &logs, &logs_flush_record, &(logs_flush_t){0}, LOGS_MS);
    else if (is_flushed && self->args->is_ephemeral)
        context_send (ctx, &agent, &leave_cluster_record, &(leave_cluster_t){0});
    else if (stopped || is_flushed)
        context_after (ctx, MS_TO_NS (LAST_REPORT_MS), 0);
    const down_t *down = message_body (message, down);
    if (!down || message->role != ROLE_LOCAL)
        return;
    nexus_error_t error;
    const char *reason = down->reason && *down->reason ? down->reason : "no reason given";
    /*  This is not a failure: the node must end. */
    if (down->code == NEXUS_REMOVED || down->code == NEXUS_DUPLICATE) {
        nexus_error_set (&error, (nexus_code_t)down->code, "%s", reason);
        if (down->code == NEXUS_REMOVED && self->args->is_ephemeral)
            log_info (context_log (ctx), reason);
        else
            log_error (context_log (ctx), reason);
        context_fail (ctx, &error);
        return;
    }
    nexus_error_set (&error, NEXUS_UNAVAILABLE, "%s has ended: %s", down->actor, reason);
    log_error (context_log (ctx),
               "an actor that the node needs has ended, so the node ends. Start the node again",
               LOG_TEXT ("actor", down->actor), LOG_TEXT ("reason", down->reason));
    context_fail (ctx, &error);
}

const behaviour_t node_behaviour = {
    .name = "node",
    .state_size = sizeof (node_t),
    .start = node_start,
    .receive = node_receive,
    .timer = node_timer,
};

/*  ---- masters --------------------------------------------------------------------------- */

master_t *node_configured_masters (const peer_config_t *peers, size_t count, arena_t *arena)
{
    master_t *masters = arena_alloc (arena, (count + 1) * sizeof (*masters));
    for (size_t i = 0; i < count; i++)
        masters[i] = (master_t){.key = peers[i].key,
                                .name = peers[i].name,
                                .endpoint = peers[i].endpoint,
                                .api = peers[i].api};
    return masters;
}

void node_plan_dials (const master_t *masters, size_t count, const record_key_t *self,
                      arena_t *arena, node_masters_t *out)
{
    out->dials = arena_alloc (arena, (count + 1) * sizeof (*out->dials));
    for (size_t i = 0; i < count; i++) {
        const master_t *master = &masters[i];
        if (record_key_equal (&master->key, self) || !master->endpoint || !*master->endpoint)
            continue;
        if (master->role == MASTER_VOTER && out->witness_count < LINK_WITNESSES_MAX)
            out->witnesses[out->witness_count++] = master->key;
        out->dials[out->dial_count++] =
            known_masters_dial (master, arena_alloc (arena, 2 * sizeof (char *)));
    }
}

/*  ---- configuration --------------------------------------------------------------------- */

static char *read_text (const char *file, arena_t *arena, size_t *ret_size, nexus_error_t *error)
{
    FILE *stream = fopen (file, "re");
    if (!stream) {
        nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO, "%s: %s", file,
                         strerror (errno));
        return NULL;
    }
    char *text = arena_alloc (arena, CONFIG_SIZE_MAX + 1);
    size_t size = text ? fread (text, 1, CONFIG_SIZE_MAX + 1, stream) : 0;
    bool failed = !text || ferror (stream);
    fclose (stream);
    if (failed || size > CONFIG_SIZE_MAX) {
        nexus_error_set (error, failed ? NEXUS_IO : NEXUS_INVALID, "%s: %s", file,
                         failed ? "cannot be read" : "is larger than 1 MiB");
        return NULL;
    }
    *ret_size = size;
    return text;
}

int node_config_load (const record_t *record, const char *file, const char *text, arena_t *arena,
                      void *value, nexus_error_t *error)
{
    size_t size = text ? strlen (text) : 0;
    if (!text && !file)
        return nexus_error_set (error, NEXUS_INVALID, "no configuration was given");
    if (!text && !(text = read_text (file, arena, &size, error)))
        return -1;
    record_faults_t faults = {.count = 0};
    if (record_from_yaml (record, text, size, 0, arena, value, &faults))
        return nexus_error_set (error, NEXUS_INVALID, "%s",
                                record_faults_text (&faults, file ? file : record->name, arena));
    return 0;
}

log_t *node_log_open (const log_config_t *config, const char *name, int *ret_fd,
                      nexus_error_t *error)
{
    int fd = -1;
    if (config->file && *config->file) {
        fd = open (config->file, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
        if (fd < 0) {
            nexus_error_set (error, NEXUS_IO, "log.file: cannot write %s: %s", config->file,
                             strerror (errno));
            return NULL;
        }
    }
    log_t *log =
        log_new (fd < 0 ? STDERR_FILENO : fd, config->json, (log_level_t)config->level, name);
    *ret_fd = fd;
    return log;
}

int node_lock_dir (const char *dir, nexus_error_t *error)
{
    char path[1100];
    if (mkdir (dir, 0700) && errno != EEXIST)
        return nexus_error_set (error, NEXUS_IO, "cannot make the directory %s: %s", dir,
                                strerror (errno));
    snprintf (path, sizeof (path), "%s/node.lock", dir);
    int fd = open (path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0)
        return nexus_error_set (error, NEXUS_IO, "cannot write in the directory %s: %s", dir,
                                strerror (errno));
    if (flock (fd, LOCK_EX | LOCK_NB)) {
        int reason = errno;
        close (fd);
        return nexus_error_set (error, NEXUS_EXISTS, "%s: %s", dir,
                                reason == EWOULDBLOCK
                                    ? "another node runs in this directory: stop it first, or "
                                      "give this one a directory of its own"
                                    : strerror (reason));
    }
    if (ftruncate (fd, 0) || dprintf (fd, "%d\n", (int)getpid ()) < 0) {
        close (fd);
        return nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", path, strerror (errno));
    }
    return fd;
}
