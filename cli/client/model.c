/*  model - chooses a model of a job, and downloads it into a file */
#include "cli/client/model.h"

#include "actors/gateway/api/model_file.h"
#include "actors/protocol/tables/job_models.h"
#include "actors/protocol/messages/model_download.h"
#include "cli/client/printable.h"
#include "cli/client/progress.h"
#include "cli/client/transfer.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "runtime/durable_file.h"
#include "runtime/record/units.h"
#include "storage/chunk_name.h"
#include "storage/little_endian.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define USUAL_WAIT "a rank saves it at its next exchange, and its worker copies it to the masters"

enum {
    LENGTH_BYTES = 8, /* before the header of a file */
    ID_OFFSET = LENGTH_BYTES + sizeof (MODEL_FILE_START) - 1,
    WAIT_MS = 20000,
    REMIND_MS = 60000, /* between two lines about the same wait */
    ATTEMPTS = 5,      /* if the model is replaced just before a master holds it */
    /*  A download that has stopped so recently goes on, although the running job has a newer model now.
        Otherwise a model that takes longer than the time between two breaks would never arrive. */
    RECENT_S = 600
};

typedef struct {
    const char *path;
    int fd;
    uint64_t size;
    char id[MODEL_ID_MAX + 1]; /* of the model that it begins with; "": none */
    bool recent;
} part_t;

/*  ---- choosing -------------------------------------------------------------------------------- */

int model_read_list (client_t *client, const char *job_id, arena_t *arena, model_list_t *ret_list,
                     nexus_error_t *error)
{
    return client_fetch (client, client_path (client, "/api/v1/jobs/{}/models", job_id), NULL,
                         &model_list_record, arena, ret_list, error);
}

static int explain_missing (const model_list_t *list, const char *job_id, int64_t at,
                            nexus_error_t *error)
{
    const saved_model_t *newest = job_models_find (list->models.items, list->models.count, -1);
    if (!newest)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "job %s has no model: %s", job_id,
                                list->note);
    if (job_models_find (list->dropped.items, list->dropped.count, at))
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the model of job %s at progress %" PRId64 " is gone; models of "
                                "this job were last %s; see: nexus job model %s --list",
                                job_id, at, list->why_dropped, job_id);
    return nexus_error_set (error, NEXUS_NOT_FOUND,
                            "job %s has no model at progress %" PRId64 "; the newest is at %" PRIu64
                            "; see: nexus job model %s --list",
                            job_id, at, newest->progress, job_id);
}

/*  Asks for a fresh model, and returns when the masters have it, or when the job has ended. */
static int wait_for_fresh (client_t *client, const model_order_t *order, nexus_error_t *error)
{
    const char *job_id = order->job_id;
    arena_t arena = {0};
    model_list_t list = {0};
    char told[512] = "";
    int rc = client_fetch (client, client_path (client, "/api/v1/jobs/{}/models/refresh", job_id),
                           "{}", &model_list_record, &arena, &list, error);
    const uint64_t requested = list.requested;
    const int64_t begun_ms = NS_TO_MS (clock_now_ns ());
    for (int64_t due_ms = 0; !rc && !list.ended && list.answered < requested;) {
        const int64_t waited_ms = NS_TO_MS (clock_now_ns ()) - begun_ms;
        const int64_t left_ms = order->timeout_ms ? order->timeout_ms - waited_ms : WAIT_MS;
        const char *why = *list.note ? list.note : USUAL_WAIT;
        if (left_ms <= 0) {
            rc = nexus_error_set (error, NEXUS_DEADLINE, "job %s has no fresh model after %s: %s",
                                  job_id, figure_duration (order->timeout_ms).text, why);
            break;
        }
        if (waited_ms >= due_ms || strcmp (told, why) != 0) {
            printable_print (stderr, "nexus: %s for a fresh model of %s: %s\n",
                             due_ms ? "still waiting" : "waiting", job_id, why);
            (void)snprintf (told, sizeof (told), "%s", why);
            due_ms = waited_ms + REMIND_MS;
        }
        const uint64_t index = list.index;
        arena_reset (&arena);
        const char *path = arena_printf (&arena, "%s?index=%" PRIu64 "&wait=%" PRId64,
                                         client_path (client, "/api/v1/jobs/{}/models", job_id),
                                         index, left_ms < WAIT_MS ? left_ms : WAIT_MS);
        rc = client_fetch (client, path, NULL, &model_list_record, &arena, &list, error);
    }
    if (!rc && list.answered < requested && list.models.count)
        printable_print (stderr, "nexus: job %s has ended, so its newest model is the last\n",
                         job_id);
    arena_reset (&arena);
    return rc;
}

static bool has_id (const saved_model_t *model, const char *id)
{
    char own[MODEL_ID_MAX + 1];
    sodium_bin2hex (own, sizeof (own), model->bundle.bytes, sizeof (model->bundle));
    return memcmp (own, id, MODEL_ID_MAX) == 0;
}

static const saved_model_t *choose (const model_list_t *list, const model_order_t *order,
                                    const part_t *part)
{
    const saved_model_t *models = list->models.items;
    const bool continues = order->at < 0 && !order->fresh && !list->ended && part->recent;
    for (size_t i = 0; continues && i + 1 < list->models.count; i++)
        if (has_id (&models[i], part->id)) {
            printable_print (stderr,
                             "nexus: continuing with the model in %s, although the job has a "
                             "newer one\n",
                             part->path);
            return &models[i];
        }
    return job_models_find (models, list->models.count, order->at);
}

/*  ---- the file -------------------------------------------------------------------------------- */

static int fail_write (const char *path, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", path, strerror (errno));
}

bool model_is_in_file (const saved_model_t *model, const char *path)
{
    char start[ID_OFFSET + MODEL_ID_MAX];
    struct stat status;
    const int fd = open (path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    const bool same =
        read (fd, start, sizeof (start)) == sizeof (start) && !fstat (fd, &status) &&
        has_id (model, start + ID_OFFSET) &&
        (uint64_t)status.st_size == LENGTH_BYTES + get_u64 ((uint8_t *)start) + model->bytes;
    close (fd);
    return same;
}

static int open_part (part_t *self, const char *path, nexus_error_t *error)
{
    struct stat status;
    struct stat named;
    if (stat (path, &status) == 0 && !S_ISREG (status.st_mode))
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s is not a regular file; choose another name", path);
    const int fd = open (self->path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0666);
    if (fd < 0)
        return fail_write (self->path, error);
    /*  Some file systems have no locks. Another download may have renamed the part since it was opened. */
    if ((flock (fd, LOCK_EX | LOCK_NB) && errno == EWOULDBLOCK) || fstat (fd, &status) ||
        stat (self->path, &named) || named.st_ino != status.st_ino) {
        close (fd);
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "another download writes %s; wait for it, or choose another name",
                                path);
    }
    self->fd = fd;
    self->size = (uint64_t)status.st_size;
    self->recent = clock_wall_ms () / 1000 - status.st_mtime < RECENT_S;
    if (pread (fd, self->id, MODEL_ID_MAX, ID_OFFSET) != MODEL_ID_MAX)
        *self->id = 0;
    return 0;
}

static int append (part_t *self, const buffer_t *data, nexus_error_t *error)
{
    for (size_t at = 0; at < data->size;) {
        const ssize_t size = pwrite (self->fd, data->data + at, data->size - at, (off_t)self->size);
        if (size < 0)
            return fail_write (self->path, error);
        at += (size_t)size;
        self->size += (uint64_t)size;
    }
    /*  The disk writes while the next range arrives, so the flush at the end is short. */
    (void)sync_file_range (self->fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    return 0;
}

/*  ---- downloading ----------------------------------------------------------------------------- */

static int get_range (client_t *client, const char *job_id, const char *id, uint64_t offset,
                      size_t length, client_response_t *response, nexus_error_t *error)
{
    char range[2][24];
    (void)snprintf (range[0], sizeof (*range), "%" PRIu64, offset);
    (void)snprintf (range[1], sizeof (*range), "%zu", length);
    const client_request_t request = {
        .path = client_path (client, "/api/v1/jobs/{}/model?model={}&offset={}&length={}", job_id,
                             id, range[0], range[1]),
        .takes_part = offset > 0};
    return client_send (client, &request, response, error);
}

/*  Empties the part unless it begins as this file does. Two jobs can have the same model, and their files
    differ in the header. */
static int compare_start (part_t *part, const client_response_t *start, nexus_error_t *error)
{
    const size_t size = start->body.size;
    uint8_t *own = memory_new (size + 1);
    const bool same = part->size <= start->size &&
                      pread (part->fd, own, size, 0) == (ssize_t)size &&
                      memcmp (own, start->body.data, size) == 0;
    free (own);
    if (same)
        return 0;
    part->size = 0;
    return ftruncate (part->fd, 0) ? fail_write (part->path, error)
                                   : append (part, &start->body, error);
}

/*  The ranges grow while they arrive quickly, as the window of a transfer does. */
static int download (client_t *client, const char *job_id, const saved_model_t *model, part_t *part,
                     nexus_error_t *error)
{
    enum { START_BYTES = 4096 };
    client_response_t response;
    sodium_bin2hex (part->id, sizeof (part->id), model->bundle.bytes, sizeof (model->bundle));
    if (get_range (client, job_id, part->id, 0, START_BYTES, &response, error))
        return -1;
    const uint64_t size = response.size;
    const uint64_t had = part->size;
    int rc = size ? compare_start (part, &response, error)
                  : nexus_error_set (error, NEXUS_CORRUPT, "the answer lacks X-Nexus-Size");
    client_response_free (&response);
    progress_t *progress = progress_new ("fetching", size);
    if (part->size == had)
        progress_skip (progress, (int64_t)had);
    else
        progress_add (progress, part->size);
    for (size_t length = CHUNK_BYTES_MAX; !rc && part->size < size;) {
        const int64_t begun_ns = clock_now_ns ();
        rc = get_range (client, job_id, part->id, part->size, length, &response, error);
        if (!rc && (!response.body.size || response.size != size))
            rc = nexus_error_set (error, NEXUS_CORRUPT,
                                  "the masters disagree about the size of the model");
        rc = rc ? rc : append (part, &response.body, error);
        progress_add (progress, response.body.size);
        client_response_free (&response);
        length = transfer_adapt (length, length, NS_TO_MS (clock_now_ns () - begun_ns),
                                 client_round_trip_ms (client));
    }
    progress_destroy (&progress, rc ? NULL : "fetched");
    if (rc)
        transfer_explain (error);
    return rc;
}

static int take_into (client_t *client, const model_order_t *order, part_t *part, arena_t *arena,
                      saved_model_t *ret_model, nexus_error_t *error)
{
    for (int attempt = 1;; attempt++) {
        model_list_t list;
        if (model_read_list (client, order->job_id, arena, &list, error))
            return -1;
        const saved_model_t *model = choose (&list, order, part);
        if (!model)
            return explain_missing (&list, order->job_id, order->at, error);
        if (*list.note && attempt == 1 && order->at < 0)
            printable_print (stderr, "nexus: warning: job %s has no newer model: %s\n",
                             order->job_id, list.note);
        if (!download (client, order->job_id, model, part, error)) {
            *ret_model = *model;
            return 0;
        }
        if (error->code != NEXUS_NOT_FOUND || attempt == ATTEMPTS)
            return -1;
    }
}

int model_take (client_t *client, const model_order_t *order, arena_t *arena,
                saved_model_t *ret_model, nexus_error_t *error)
{
    part_t part = {.path = arena_printf (arena, "%s.part", order->path)};
    model_list_t list;
    /*  The first request fails quickly if the cluster is not there. The later ones outlast a master. */
    if (model_read_list (client, order->job_id, arena, &list, error) ||
        open_part (&part, order->path, error))
        return -1;
    client_t *patient = client_new_patient (client, NULL, error);
    if (patient) {
        client_swap_connections (patient, client);
        client_set_stale (patient, order->stale);
    }
    int rc = !patient || (order->fresh && !list.ended && wait_for_fresh (patient, order, error))
                 ? -1
                 : take_into (patient, order, &part, arena, ret_model, error);
    client_destroy (&patient);
    if (!rc &&
        (fsync (part.fd) || rename (part.path, order->path) || file_flush_directory (order->path)))
        rc = fail_write (order->path, error);
    else if (rc && !part.size)
        (void)unlink (part.path);
    close (part.fd);
    return rc;
}
