/*  model_fetch - fills the part of one file of a model, and checks all of it against the masters */
#include "cli/client/model_fetch.h"

#include "cli/client/printable.h"
#include "cli/client/progress.h"
#include "cli/client/transfer.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "storage/chunk_name.h"

#include <inttypes.h>

enum { START_BYTES = 4096 };

typedef struct {
    client_t *client;
    const model_file_query_t *query;
    model_part_file_t *part;
    uint64_t size; /* of the whole file */
    progress_t *progress;
    nexus_error_t *error;
} fetching_t;

/*  Names the range of a download; with length 0, of a checksum. */
static const char *make_path (client_t *client, const model_file_query_t *query, uint64_t offset,
                              uint64_t length)
{
    char form[200], limit[40] = "";
    if (length)
        (void)snprintf (limit, sizeof (limit), "&length=%" PRIu64, length);
    (void)snprintf (form, sizeof (form),
                    "/api/v1/jobs/{}/model%s?model={}&offset=%" PRIu64 "%s%s%s",
                    length ? "" : "/checksum", offset, limit,
                    query->average ? "&average=true" : "", *query->file ? "&file={}" : "");
    return client_path (client, form, query->job_id, query->model, query->file);
}

static int get_range (client_t *client, const model_file_query_t *query, uint64_t offset,
                      uint64_t length, client_response_t *response, nexus_error_t *error)
{
    const client_request_t request = {.path = make_path (client, query, offset, length),
                                      .takes_part = offset > 0};
    return client_send (client, &request, response, error);
}

int model_fetch_contents (client_t *client, const model_file_query_t *query, arena_t *arena,
                          model_contents_t *ret_contents, nexus_error_t *error)
{
    const char *path =
        client_path (client, "/api/v1/jobs/{}/model/contents?model={}", query->job_id, query->model);
    return client_fetch (client, path, NULL, &model_contents_record, arena, ret_contents, error);
}

/*  Empties the part unless it begins as this file does. Two jobs can have the same model, and their files
    differ in the header. Returns the bytes that the part keeps, or -1. */
static int64_t begin (fetching_t *self)
{
    client_response_t start;
    if (get_range (self->client, self->query, 0, START_BYTES, &start, self->error))
        return -1;
    const record_key_t checksum = chunk_name (start.body.data, start.body.size);
    int64_t kept = 0;
    self->size = start.size;
    if (!start.size)
        kept = nexus_error_set (self->error, NEXUS_CORRUPT, "the answer lacks X-Nexus-Size");
    else if (self->part->size <= start.size &&
             model_part_matches (self->part, 0, start.body.size, &checksum))
        kept = (int64_t)self->part->size;
    else if (model_part_clear (self->part, self->error) ||
             model_part_write (self->part, 0, start.body.data, start.body.size, self->error))
        kept = -1;
    client_response_free (&start);
    return kept;
}

/*  The ranges grow while they arrive quickly, as the window of a transfer does. */
static int fill (fetching_t *self, uint64_t offset, uint64_t end)
{
    int rc = 0;
    for (size_t length = CHUNK_BYTES_MAX; !rc && offset < end;) {
        const int64_t begun_ns = clock_now_ns ();
        client_response_t response;
        if (get_range (self->client, self->query, offset,
                       length < end - offset ? length : end - offset, &response, self->error))
            return -1;
        if (!response.body.size || response.body.size > end - offset || response.size != self->size)
            rc = nexus_error_set (self->error, NEXUS_CORRUPT,
                                  "the masters disagree about the size of the model");
        else
            rc = model_part_write (self->part, offset, response.body.data, response.body.size,
                                   self->error);
        offset += response.body.size;
        progress_add (self->progress, response.body.size);
        client_response_free (&response);
        length = transfer_adapt (length, length, NS_TO_MS (clock_now_ns () - begun_ns),
                                 client_round_trip_ms (self->client));
    }
    return rc;
}

/*  Checks the range that begins at *offset, and moves that to its end. */
static int check_range (fetching_t *self, uint64_t *offset, uint64_t *repaired)
{
    const uint64_t first = *offset;
    arena_t arena = {0};
    model_checksum_t range;
    const int rc = client_fetch (self->client, make_path (self->client, self->query, first, 0), NULL,
                                 &model_checksum_record, &arena, &range, self->error);
    arena_reset (&arena);
    if (rc)
        return -1;
    if (!range.length || range.length > self->size - first)
        return nexus_error_set (self->error, NEXUS_CORRUPT,
                                "the masters disagree about the size of the model");
    *offset += range.length;
    if (model_part_matches (self->part, first, range.length, &range.checksum))
        return 0;
    *repaired += range.length;
    progress_skip (self->progress, -(int64_t)range.length);
    if (fill (self, first, *offset))
        return -1;
    if (model_part_matches (self->part, first, range.length, &range.checksum))
        return 0;
    return nexus_error_set (self->error, NEXUS_CORRUPT,
                            "%s differs from the model after byte %" PRIu64 ", also after a second "
                            "download; check this disk, and any proxy before the masters",
                            self->part->path, first);
}

int model_fetch_file (client_t *client, const model_file_query_t *query, model_part_file_t *part,
                      nexus_error_t *error)
{
    fetching_t self = {.client = client, .query = query, .part = part, .error = error};
    const int64_t kept = begin (&self);
    if (kept < 0)
        return -1;
    self.progress = progress_new ("fetching", self.size);
    progress_skip (self.progress, kept);
    progress_add (self.progress, part->size - (uint64_t)kept);
    int rc = fill (&self, part->size, self.size);
    uint64_t checked = 0, repaired = 0;
    if (!rc)
        progress_hide (self.progress, true); /* the check would look like a transfer that stalls */
    while (!rc && checked < self.size)
        rc = check_range (&self, &checked, &repaired);
    /*  The model may be deleted by now. TLS has protected what this call has fetched. */
    const bool is_unchecked =
        rc && error->code == NEXUS_NOT_FOUND && part->size == self.size && !repaired;
    rc = is_unchecked ? 0 : rc;
    progress_destroy (&self.progress, rc ? NULL : "fetched");
    if (rc)
        transfer_explain (error);
    else if (is_unchecked && checked < (uint64_t)kept)
        printable_print (stderr,
                         "nexus: warning: this master cannot check what an earlier call has left in "
                         "%s; if this machine has crashed since, download the model again\n",
                         part->path);
    else if (repaired)
        printable_print (stderr, "nexus: %s was damaged, and is repaired\n", part->path);
    return rc;
}
