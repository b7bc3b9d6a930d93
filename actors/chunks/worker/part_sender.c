/*  part_sender - sends the part of a model that an aggregator on this worker has to the masters */
#include "actors/chunks/worker/part_sender.h"

#include "actors/protocol/messages/data.h"
#include "actors/protocol/messages/part_save.h"
#include "storage/file_error.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    READS_MAX = 8, /* open requests to the shard */
    READ_MS = 30000,
    REFRESH_MS = 120000, /* the masters delete chunks that no copy lists */
    ORDER_MS = 300000,   /* after an order was last repeated */
    SENDS_MAX = 4096
};

typedef struct {
    uint64_t correlation;
    uint64_t place; /* the number of the chunk in the file */
} read_t;

struct part_send {
    message_t *message; /* the last part_save */
    const part_save_t *order;
    record_key_t node; /* that has sent it */
    int64_t heard_ns, done_ns;
    part_state_t state;
    char failure[300];

    int fd;
    size_t tensor;  /* these two: what is read next */
    uint64_t chunk;
    uint64_t count; /* chunks that the shard was asked for */
    ARRAY (read_t) reads;
    uint64_t first_round, last_round; /* as in a part_saved */

    upload_t *upload; /* in the queue; or NULL */
    buffer_t names;
    int64_t busy_ns;
};

typedef struct {
    upload_t upload;
    part_send_t *send;
} part_upload_t;

static void answer (const part_send_t *send, context_t *ctx)
{
    address_t to = address_remote (&send->node, "task_files", 0);
    part_saved_t saved = {.number = send->order->number,
                          .shard = send->order->shard,
                          .state = (int)send->state,
                          .text = send->failure,
                          .first_round = send->first_round,
                          .last_round = send->last_round,
                          .busy_ms = (uint64_t)NS_TO_MS (send->busy_ns)};
    if (send->state == PART_DONE)
        saved.stored = send->count * CHUNK_BYTES_MAX;
    else if (send->upload)
        saved.stored = outgoing_count_stored (&send->upload->outgoing);
    if (send->state == PART_DONE && send->order->wants_names)
        saved.names = (record_bytes_t){send->names.data, send->names.size};
    context_send (ctx, &to, &part_saved_record, &saved);
}

static void close_file (part_send_t *send)
{
    if (send->fd >= 0)
        close (send->fd);
    send->fd = -1;
    array_free (&send->reads);
}

static void fail (part_send_t *send, const char *why)
{
    send->state = PART_FAILED;
    snprintf (send->failure, sizeof (send->failure), "%.299s", why);
    close_file (send);
}

/*  ---- sending ------------------------------------------------------------------------------- */

static int choose (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    (void)now_ms;
    const part_send_t *send = ((part_upload_t *)upload)->send;
    struct stat status;
    if (fstat (send->fd, &status))
        return file_error (upload->space->args->dir, "read a part of a model", errno, error);
    bundle_file_t *file = array_add (&upload->entries);
    *file = (bundle_file_t){
        .path = "a part of the model",
        .size = (uint64_t)status.st_size,
        .mtime_ms = status.st_mtim.tv_sec * INT64_C (1000) + status.st_mtim.tv_nsec / 1000000};
    upload->outgoing.view = (file_view_t){.entry = file, .fd = send->fd};
    return outgoing_open (&upload->outgoing, &upload->entries, error) ? -1 : 1;
}

static int list (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    (void)now_ms;
    part_send_t *send = ((part_upload_t *)upload)->send;
    const record_bytes_t *names = &upload->entries.items->chunks;
    send->names.size = 0;
    buffer_append (&send->names, names->data, names->size);
    return send->names.failed
               ? nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the names of its chunks")
               : 1;
}

static void end (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    (void)now_ms;
    part_send_t *send = ((part_upload_t *)upload)->send;
    if (upload->outgoing.files.count)
        send->busy_ns += upload->outgoing.files.items->sent_ns;
    if (error)
        fail (send, error->text);
    else
        send->state = PART_DONE;
}

static void release (upload_t *upload, context_t *ctx)
{
    part_send_t *send = ((part_upload_t *)upload)->send;
    send->upload = NULL;
    send->done_ns = context_now (ctx);
    if (upload->state != UPLOAD_DONE)
        return;
    if (send->state == PART_DONE)
        log_info (context_log (ctx), "sent a part of a model to the masters",
                  LOG_TEXT ("job", send->order->job_id), LOG_UINT ("shard", send->order->shard),
                  LOG_UINT ("bytes", send->count * CHUNK_BYTES_MAX));
    answer (send, ctx);
}

static const upload_policy_t policy = {.actor = "checkpoints",
                                       .refresh_ms = REFRESH_MS,
                                       .only_chunks = true,
                                       .choose = choose,
                                       .list = list,
                                       .end = end,
                                       .release = release};

static void begin_sending (part_sender_t *self, context_t *ctx, part_send_t *send)
{
    bundle_pack_t pack = {.job_id = send->order->job_id, .rank = send->order->rank};
    message_t *request =
        message_new (&bundle_pack_record, &pack, NULL, context_self (ctx), context_self (ctx));
    part_upload_t *made = upload_new (sizeof (*made), &policy, self->space, request);
    message_release (&request);
    made->send = send;
    made->upload.urgent = send->order->urgent;
    made->upload.bytes_per_second = (int64_t)self->space->args->config->checkpoint_bytes_per_second;
    send->upload = &made->upload;
    upload_queue_add (self->uploads, ctx, send->upload);
}

/*  ---- reading ------------------------------------------------------------------------------- */

static void fail_disk (const part_sender_t *self, part_send_t *send, int code)
{
    nexus_error_t error;
    file_error (self->space->args->dir, "write a part of a model", code, &error);
    fail (send, error.text);
}

/*  Asks the shard for the next chunks. After the last one, the upload begins. */
static void read_more (part_sender_t *self, context_t *ctx, part_send_t *send)
{
    const part_save_t *order = send->order;
    address_t shard = address_local ("shard", shard_instance (order->job_id, order->shard));
    while (send->tensor < order->tensors.count && send->reads.count < READS_MAX) {
        part_chunk_get_t get = {.node = send->node,
                                .tensor = order->tensors.items[send->tensor],
                                .timeline = order->timeline,
                                .step = order->step,
                                .chunk = send->chunk + order->shard % order->parts};
        if (!chunk_count (get.tensor.count, CHUNK_BYTES_MAX, get.chunk)) {
            send->tensor++;
            send->chunk = 0;
            continue;
        }
        send->chunk += order->parts;
        *array_add (&send->reads) = (read_t){
            context_request (ctx, &shard, &part_chunk_get_record, &get, READ_MS), send->count++};
    }
    if (send->reads.count)
        return;
    if (ftruncate (send->fd, (off_t)(send->count * CHUNK_BYTES_MAX)))
        fail_disk (self, send, errno);
    else
        begin_sending (self, ctx, send);
}

static void take_chunk (part_sender_t *self, context_t *ctx, part_send_t *send, uint64_t place,
                        const message_t *reply)
{
    const part_chunk_t *chunk = message_body (reply, part_chunk);
    const failure_t *failure = message_body (reply, failure);
    assert (send->state == PART_WORKING && !send->upload);
    if (chunk && chunk->round && (!send->first_round || chunk->round < send->first_round))
        send->first_round = chunk->round;
    if (chunk && chunk->round > send->last_round)
        send->last_round = chunk->round;
    errno = ENOSPC; /* of a short write */
    if (!chunk)
        fail (send, failure ? failure->text : "the aggregator has sent a wrong answer");
    else if (pwrite (send->fd, chunk->data.data, chunk->data.size,
                     (off_t)(place * CHUNK_BYTES_MAX)) != (ssize_t)chunk->data.size)
        fail_disk (self, send, errno);
    else
        read_more (self, ctx, send);
    if (send->state == PART_FAILED)
        answer (send, ctx);
}

bool part_sender_take_reply (part_sender_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->sends.count; i++) {
        part_send_t *send = self->sends.items[i];
        for (size_t k = 0; k < send->reads.count; k++) {
            const read_t read = send->reads.items[k];
            if (read.correlation != reply->correlation)
                continue;
            array_remove (&send->reads, k);
            take_chunk (self, ctx, send, read.place, reply);
            return true;
        }
    }
    return false;
}

/*  ---- orders -------------------------------------------------------------------------------- */

static void forget (part_sender_t *self, context_t *ctx, size_t index)
{
    part_send_t *send = self->sends.items[index];
    if (send->upload)
        upload_queue_remove (self->uploads, ctx, send->upload);
    close_file (send);
    message_release (&send->message);
    buffer_free (&send->names);
    free (send);
    array_remove (&self->sends, index);
}

static part_send_t *begin (part_sender_t *self, context_t *ctx, const message_t *message,
                           const record_key_t *node)
{
    char path[PATH_MAX];
    part_send_t *send = *array_add (&self->sends) = memory_new (sizeof (*send));
    snprintf (path, sizeof (path), "%s/part-XXXXXX", self->space->unpack);
    *send = (part_send_t){.message = message_retain ((message_t *)message),
                          .order = message->body,
                          .node = *node,
                          .fd = mkostemp (path, O_CLOEXEC)};
    if (send->fd < 0 || unlink (path))
        fail_disk (self, send, errno);
    else
        read_more (self, ctx, send);
    return send;
}

/*  Returns the index of the last order of this rank for this shard, or the number of orders. */
static size_t find_send (const part_sender_t *self, const part_save_t *order,
                         const record_key_t *node)
{
    for (size_t i = 0; i < self->sends.count; i++) {
        const part_send_t *send = self->sends.items[i];
        if (send->order->rank == order->rank && send->order->shard == order->shard &&
            !strcmp (send->order->job_id, order->job_id) && record_key_equal (&send->node, node))
            return i;
    }
    return self->sends.count;
}

static void repeat (part_sender_t *self, context_t *ctx, part_send_t *send,
                    const message_t *message)
{
    if (send->state != PART_DONE)
        return;
    message_release (&send->message); /* the sender may have the names now */
    send->message = message_retain ((message_t *)message);
    send->order = message->body;
    if (!send->upload && context_now (ctx) - send->done_ns > MS_TO_NS (REFRESH_MS))
        begin_sending (self, ctx, send);
}

void part_sender_take_order (part_sender_t *self, context_t *ctx, const message_t *message)
{
    const part_save_t *order = message->body;
    const record_key_t *node =
        message->role == ROLE_LOCAL ? context_node (ctx) : &message->from.node;
    const size_t index = find_send (self, order, node);
    part_send_t *send = index < self->sends.count ? self->sends.items[index] : NULL;
    const bool is_same = send && send->order->number == order->number;
    if (!order->tensors.count) {
        if (is_same)
            forget (self, ctx, index);
        return;
    }
    if (send && !is_same)
        forget (self, ctx, index);
    if (is_same)
        repeat (self, ctx, send, message);
    else if (self->sends.count < SENDS_MAX)
        send = begin (self, ctx, message, node);
    else
        return;
    send->heard_ns = context_now (ctx);
    answer (send, ctx);
}

void part_sender_poll (part_sender_t *self, context_t *ctx)
{
    for (size_t i = self->sends.count; i-- > 0;)
        if (context_now (ctx) - self->sends.items[i]->heard_ns > MS_TO_NS (ORDER_MS))
            forget (self, ctx, i);
}

void part_sender_stop (part_sender_t *self, context_t *ctx)
{
    while (self->sends.count)
        forget (self, ctx, 0);
    array_free (&self->sends);
}
