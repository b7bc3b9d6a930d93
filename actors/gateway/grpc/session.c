/*  session - one connection of the gRPC API: HTTP/2 and the framing of gRPC, without a socket */
#include "actors/gateway/grpc/session.h"

#include <assert.h>
#include <nghttp2/nghttp2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    PREFIX_BYTES = 5, /* before each message: whether it is compressed, and its size */
    OUTPUT_BYTES = 16384,
    WINDOW_BYTES = 1 << 20, /* that a client may send without an answer of the server */
    HEADERS_MAX = 12,
    HEADER_OVERHEAD = 32 /* RFC 9113, section 6.5.2 */
};

/*  The state of a stream. */
enum {
    IS_POST = 1,
    IS_GRPC = 2,
    TOO_LONG = 4, /* the metadata */
    HAS_HEAD = 8, /* all headers have arrived */
    BEGUN = 16,
    REMOTE_ENDED = 32, /* the client has sent everything */
    COMPLETE = 64,     /* and the owner knows it */
    ANSWERED = 128,    /* the head of the answer was submitted */
    SENDS = 256,       /* the owner waits for the event sent */
    FINISHED = 512,
    OVER = 2048, /* the whole answer is sent */
    PLAIN = 1024 /* the answer is not gRPC */
};

struct grpc_session {
    nghttp2_session *h2;
    const grpc_events_t *events;
    void *owner;
    grpc_stream_t *streams;
    buffer_t output;
    size_t output_sent;
    size_t header_bytes; /* of the header list that is being received */
    size_t held;
    bool failed;
};

/*  ---- the head of a call ----------------------------------------------------------- */

static void add_stream (grpc_session_t *self, grpc_stream_t *stream)
{
    stream->next = self->streams;
    if (self->streams)
        self->streams->prev = stream;
    self->streams = stream;
}

static int on_begin_headers (nghttp2_session *h2, const nghttp2_frame *frame, void *user)
{
    grpc_session_t *self = user;
    self->header_bytes = 0;
    if (frame->hd.type != NGHTTP2_HEADERS || frame->headers.cat != NGHTTP2_HCAT_REQUEST)
        return 0;
    grpc_stream_t *stream = calloc (1, sizeof (*stream));
    if (!stream)
        return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    stream->session = self;
    stream->id = frame->hd.stream_id;
    for (size_t i = 0; i < GRPC_METADATA; i++)
        stream->metadata[i] = "";
    add_stream (self, stream);
    (void)nghttp2_session_set_stream_user_data (h2, stream->id, stream);
    return 0;
}

static bool is_name (const uint8_t *name, size_t size, const char *expected)
{
    return size == strlen (expected) && memcmp (name, expected, size) == 0;
}

static void keep_metadata (grpc_stream_t *stream, grpc_metadata_t which, const uint8_t *value,
                           size_t size)
{
    char *room = stream->texts + stream->texts_size;
    if (size >= sizeof (stream->texts) - stream->texts_size ||
        !record_text_valid ((const char *)value, size)) {
        stream->state |= TOO_LONG;
        return;
    }
    memcpy (room, value, size); /* a NUL follows, because the stream was zeroed */
    stream->texts_size += size + 1;
    stream->metadata[which] = room;
}

/*  Reads "100m": at most 8 digits and a unit. */
static int64_t parse_timeout (const uint8_t *text, size_t size)
{
    static const char units[] = "HMSmun";
    static const int64_t ns[] = {3600000000000, 60000000000, 1000000000, 1000000, 1000, 1};
    int64_t value = 0;
    const char *unit = size > 1 && size <= 9 ? strchr (units, text[size - 1]) : NULL;
    for (size_t i = 0; unit && i + 1 < size; i++) {
        if (text[i] < '0' || text[i] > '9')
            return 0;
        value = value * 10 + text[i] - '0';
    }
    if (!unit || !*unit)
        return 0;
    /*  A timeout of less than a millisecond is still a timeout. */
    int64_t one = ns[unit - units];
    return one >= 1000000 ? value * (one / 1000000) + !value : value / (1000000 / one) + 1;
}

static int on_header (nghttp2_session *h2, const nghttp2_frame *frame, const uint8_t *name,
                      size_t name_size, const uint8_t *value, size_t value_size, uint8_t flags,
                      void *user)
{
    static const char *const names[GRPC_METADATA] = {[GRPC_PATH] = ":path",
                                                     [GRPC_AUTHORIZATION] = "authorization",
                                                     [GRPC_IDEMPOTENCY_KEY] = "idempotency-key",
                                                     [GRPC_AFTER] = "x-nexus-after",
                                                     [GRPC_STALE] = "stale"};
    (void)flags;
    grpc_session_t *self = user;
    grpc_stream_t *stream = nghttp2_session_get_stream_user_data (h2, frame->hd.stream_id);
    self->header_bytes += name_size + value_size + HEADER_OVERHEAD;
    if (self->header_bytes > GRPC_HEADER_BYTES_MAX)
        return NGHTTP2_ERR_CALLBACK_FAILURE; /* it ignores the limit that it was told */
    if (!stream || stream->state & HAS_HEAD)
        return 0;
    for (size_t i = 0; i < GRPC_METADATA; i++)
        if (is_name (name, name_size, names[i]))
            keep_metadata (stream, (grpc_metadata_t)i, value, value_size);
    if (is_name (name, name_size, "grpc-timeout"))
        stream->timeout_ms = parse_timeout (value, value_size);
    else if (is_name (name, name_size, ":method") && is_name (value, value_size, "POST"))
        stream->state |= IS_POST;
    else if (is_name (name, name_size, "content-type") && value_size >= 16 &&
             memcmp (value, "application/grpc", 16) == 0 &&
             (value_size == 16 || value[16] == ';' ||
              is_name (value + 16, value_size - 16, "+proto")))
        stream->state |= IS_GRPC;
    return 0;
}

/*  ---- sending ------------------------------------------------------------------------ */

static nghttp2_nv header (const char *name, const char *value)
{
    return (nghttp2_nv){(uint8_t *)(uintptr_t)name, (uint8_t *)(uintptr_t)value, strlen (name),
                        strlen (value), NGHTTP2_NV_FLAG_NONE};
}

/*  Appends the trailers. Their texts follow each other in stream->trailers. */
static size_t add_trailers (const grpc_stream_t *stream, nghttp2_nv *headers)
{
    static const char *const names[] = {"grpc-status", "grpc-message", "grpc-status-details-bin"};
    const char *at = (const char *)stream->trailers.data;
    const char *end = at + stream->trailers.size;
    size_t count = 0;
    for (; at < end; at += strlen (at) + 1, count++)
        headers[count] = header (names[count], at);
    return count;
}

/*  Called when flow control lets the client take more of the answer. */
static ssize_t read_answer (nghttp2_session *h2, int32_t id, uint8_t *to, size_t size,
                            uint32_t *flags, nghttp2_data_source *source, void *user)
{
    (void)user;
    grpc_stream_t *stream = source->ptr;
    size_t left = stream->out.size - stream->out_sent;
    if (size > left)
        size = left;
    if (size)
        memcpy (to, stream->out.data + stream->out_sent, size);
    stream->out_sent += size;
    if (size == left && stream->state & FINISHED) {
        nghttp2_nv trailers[3];
        *flags |= NGHTTP2_DATA_FLAG_EOF;
        if (stream->state & PLAIN)
            return (ssize_t)size;
        *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
        if (nghttp2_submit_trailer (h2, id, trailers, add_trailers (stream, trailers)))
            return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    } else if (!size) {
        return NGHTTP2_ERR_DEFERRED;
    }
    return (ssize_t)size;
}

/*  Submits the head of the answer. Without content it ends the stream. */
static void answer (grpc_stream_t *stream, const record_map_t *metadata, bool content)
{
    nghttp2_nv headers[HEADERS_MAX] = {
        header (":status", stream->state & PLAIN ? "415" : "200"),
        header ("content-type", stream->state & PLAIN ? "text/plain" : "application/grpc")};
    size_t count = 2;
    for (size_t i = 0; metadata && i < metadata->count && count < HEADERS_MAX - 3; i++)
        headers[count++] = header (metadata->items[i].key, metadata->items[i].value);
    if (!content)
        count += add_trailers (stream, headers + count);
    nghttp2_data_provider provider = {.source.ptr = stream, .read_callback = read_answer};
    stream->state |= ANSWERED;
    (void)nghttp2_submit_response (stream->session->h2, stream->id, headers, count,
                                   content ? &provider : NULL);
}

/*  Changes the memory that is counted for the stream. Returns false if the owner does not allow
    it. */
static bool hold (grpc_stream_t *stream)
{
    grpc_session_t *self = stream->session;
    size_t size = stream->in.size + stream->out.size + stream->kept;
    bool more = size > stream->held;
    self->held += size - stream->held;
    stream->held = size;
    return self->events->hold (self->owner, self->held) || !more;
}

/*  Lets the client send more on this stream. */
static void consume (grpc_stream_t *stream)
{
    if (stream->unconsumed)
        (void)nghttp2_session_consume_stream (stream->session->h2, stream->id, stream->unconsumed);
    stream->unconsumed = 0;
}

static void put_trailers (grpc_stream_t *stream, const grpc_status_t *status)
{
    buffer_t *out = &stream->trailers;
    buffer_printf (out, "%d", status->code);
    buffer_append (out, "", 1);
    if (!status->text)
        return;
    grpc_status_put_message (status->text, out);
    buffer_append (out, "", 1);
    if (!status->fault_count)
        return;
    grpc_status_put_details (status, out);
    buffer_append (out, "", 1);
}

void grpc_stream_finish (grpc_stream_t *self, const grpc_status_t *status,
                         const record_map_t *metadata)
{
    if (self->state & FINISHED)
        return;
    self->state |= FINISHED;
    put_trailers (self, status);
    self->kept = 0;
    buffer_free (&self->in);
    (void)hold (self);
    consume (self);
    if (self->state & ANSWERED)
        (void)nghttp2_session_resume_data (self->session->h2, self->id);
    else
        answer (self, metadata, false);
}

static void fail (grpc_stream_t *stream, grpc_code_t code, const char *text)
{
    grpc_stream_finish (stream, &(grpc_status_t){.code = code, .text = text}, NULL);
}

bool grpc_stream_send (grpc_stream_t *self, buffer_t *messages, const record_map_t *metadata)
{
    assert (self->out_sent == self->out.size);
    if (self->state & FINISHED) {
        buffer_free (messages);
        return true;
    }
    buffer_free (&self->out);
    self->out = *messages;
    self->out_sent = 0;
    self->kept = 0;
    *messages = (buffer_t){0};
    if (self->out.failed || !hold (self)) {
        buffer_free (&self->out);
        return false;
    }
    if (self->state & ANSWERED)
        (void)nghttp2_session_resume_data (self->session->h2, self->id);
    else
        answer (self, metadata, true);
    self->state |= SENDS;
    return true;
}

size_t grpc_message_open (buffer_t *out)
{
    static const uint8_t prefix[PREFIX_BYTES];
    buffer_append (out, prefix, sizeof (prefix));
    return out->size;
}

void grpc_message_close (buffer_t *out, size_t start)
{
    size_t size = out->size - start;
    for (size_t i = 0; !out->failed && i < 4; i++)
        out->data[start - 4 + i] = (uint8_t)(size >> (24 - 8 * i));
}

/*  ---- what happens to a call ------------------------------------------------------------- */

/*  Answers a client that does not speak gRPC, for example a browser. */
static void refuse_plain (grpc_stream_t *stream)
{
    buffer_t text = {0};
    buffer_printf (&text, "This port serves gRPC. The HTTPS API has another port (api.port).\n");
    stream->state |= PLAIN | FINISHED;
    stream->out = text;
    answer (stream, NULL, true);
}

static void begin (grpc_stream_t *stream)
{
    grpc_session_t *self = stream->session;
    stream->message_max = GRPC_MESSAGE_BYTES_MAX;
    if ((stream->state & (IS_POST | IS_GRPC)) != (IS_POST | IS_GRPC)) {
        refuse_plain (stream);
    } else if (stream->state & TOO_LONG) {
        fail (stream, GRPC_INVALID_ARGUMENT,
              "the metadata is too long or contains text that is not UTF-8");
    } else {
        stream->state |= BEGUN;
        self->events->begin (self->owner, stream);
    }
}

/*  Reports the next message if it is complete. Returns false if not. */
static bool take_message (grpc_stream_t *stream)
{
    grpc_session_t *self = stream->session;
    buffer_t *in = &stream->in;
    const uint8_t *at = in->data;
    size_t size = 0;
    if (in->size >= PREFIX_BYTES)
        size = (size_t)at[1] << 24 | (size_t)at[2] << 16 | (size_t)at[3] << 8 | at[4];
    if (size > stream->message_max) {
        char text[100];
        snprintf (text, sizeof (text), "the message has %zu bytes; %zu are allowed", size,
                  stream->message_max);
        fail (stream, GRPC_RESOURCE_EXHAUSTED, text);
        return false;
    }
    if (in->size < PREFIX_BYTES + size) {
        if (size > GRPC_AHEAD_BYTES_MAX)
            (void)nghttp2_session_set_local_window_size (self->h2, NGHTTP2_FLAG_NONE, stream->id,
                                                         (int32_t)size);
        consume (stream);
        return false;
    }
    if (*at) {
        fail (stream, GRPC_UNIMPLEMENTED, "messages must not be compressed");
        return false;
    }
    self->events->message (self->owner, stream, at + PREFIX_BYTES, size);
    if (stream->state & FINISHED)
        return false;
    in->size -= PREFIX_BYTES + size;
    if (in->size)
        memmove (in->data, in->data + PREFIX_BYTES + size, in->size);
    else
        buffer_free (in);
    (void)hold (stream);
    return true;
}

/*  Reports everything that can be reported now. */
static void advance (grpc_stream_t *stream)
{
    grpc_session_t *self = stream->session;
    if (stream->state & HAS_HEAD && !(stream->state & (BEGUN | FINISHED)))
        begin (stream);
    while (stream->state & BEGUN && !(stream->state & FINISHED)) {
        if (stream->out_sent < stream->out.size)
            return;
        if (stream->state & SENDS) {
            stream->state &= ~(unsigned)SENDS;
            buffer_free (&stream->out);
            stream->out_sent = 0;
            (void)hold (stream);
            self->events->sent (self->owner, stream);
        } else if (!take_message (stream)) {
            if (stream->state & (COMPLETE | FINISHED) || !(stream->state & REMOTE_ENDED))
                return;
            stream->state |= COMPLETE;
            if (stream->in.size)
                fail (stream, GRPC_INVALID_ARGUMENT, "the last message is not complete");
            else
                self->events->complete (self->owner, stream);
        }
    }
}

static void advance_all (grpc_session_t *self)
{
    for (grpc_stream_t *stream = self->streams; stream; stream = stream->next)
        advance (stream);
}

static int on_frame (nghttp2_session *h2, const nghttp2_frame *frame, void *user)
{
    (void)user;
    grpc_stream_t *stream = nghttp2_session_get_stream_user_data (h2, frame->hd.stream_id);
    if (!stream || (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA))
        return 0;
    if (frame->hd.type == NGHTTP2_HEADERS)
        stream->state |= HAS_HEAD;
    if (frame->hd.flags & NGHTTP2_FLAG_END_STREAM)
        stream->state |= REMOTE_ENDED;
    return 0;
}

static int on_data (nghttp2_session *h2, uint8_t flags, int32_t id, const uint8_t *data,
                    size_t size, void *user)
{
    (void)user;
    grpc_stream_t *stream = nghttp2_session_get_stream_user_data (h2, id);
    (void)nghttp2_session_consume_connection (h2, size);
    if (!stream || stream->state & FINISHED) {
        (void)nghttp2_session_consume_stream (h2, id, size);
        /*  A client that still sends, although its call is answered, is told to stop. */
        if (stream && stream->state & OVER && !(flags & NGHTTP2_FLAG_END_STREAM))
            (void)nghttp2_submit_rst_stream (h2, NGHTTP2_FLAG_NONE, id, NGHTTP2_NO_ERROR);
        return 0;
    }
    stream->unconsumed += size;
    buffer_append (&stream->in, data, size);
    if (stream->in.failed || !hold (stream))
        fail (stream, GRPC_UNAVAILABLE, GRPC_TOO_MUCH);
    return 0;
}

static int on_sent (nghttp2_session *h2, const nghttp2_frame *frame, void *user)
{
    (void)user;
    grpc_stream_t *stream = nghttp2_session_get_stream_user_data (h2, frame->hd.stream_id);
    if (stream && frame->hd.flags & NGHTTP2_FLAG_END_STREAM &&
        (frame->hd.type == NGHTTP2_HEADERS || frame->hd.type == NGHTTP2_DATA))
        stream->state |= OVER;
    return 0;
}

static void free_stream (grpc_stream_t *stream)
{
    grpc_session_t *self = stream->session;
    if (stream->state & BEGUN)
        self->events->end (self->owner, stream);
    *(stream->prev ? &stream->prev->next : &self->streams) = stream->next;
    if (stream->next)
        stream->next->prev = stream->prev;
    buffer_free (&stream->in);
    buffer_free (&stream->out);
    buffer_free (&stream->trailers);
    stream->kept = 0;
    (void)hold (stream);
    free (stream);
}

static int on_close (nghttp2_session *h2, int32_t id, uint32_t code, void *user)
{
    (void)code, (void)user;
    grpc_stream_t *stream = nghttp2_session_get_stream_user_data (h2, id);
    if (stream)
        free_stream (stream);
    return 0;
}

/*  ---- the session ------------------------------------------------------------------------- */

static int new_h2 (grpc_session_t *self)
{
    nghttp2_session_callbacks *callbacks;
    nghttp2_option *option;
    if (nghttp2_session_callbacks_new (&callbacks))
        return -1;
    if (nghttp2_option_new (&option)) {
        nghttp2_session_callbacks_del (callbacks);
        return -1;
    }
    nghttp2_session_callbacks_set_on_begin_headers_callback (callbacks, on_begin_headers);
    nghttp2_session_callbacks_set_on_header_callback (callbacks, on_header);
    nghttp2_session_callbacks_set_on_frame_recv_callback (callbacks, on_frame);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback (callbacks, on_data);
    nghttp2_session_callbacks_set_on_frame_send_callback (callbacks, on_sent);
    nghttp2_session_callbacks_set_on_stream_close_callback (callbacks, on_close);
    nghttp2_option_set_no_auto_window_update (option, 1);
    nghttp2_option_set_no_closed_streams (option, 1);
    int rc = nghttp2_session_server_new2 (&self->h2, callbacks, self, option);
    nghttp2_option_del (option);
    nghttp2_session_callbacks_del (callbacks);
    return rc;
}

grpc_session_t *grpc_session_new (const grpc_events_t *events, void *owner)
{
    static const nghttp2_settings_entry settings[] = {
        {NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, GRPC_STREAMS_MAX},
        {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, GRPC_AHEAD_BYTES_MAX},
        {NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, GRPC_HEADER_BYTES_MAX},
#if NGHTTP2_VERSION_NUM >= 0x013100
        {NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1},
#endif
    };
    grpc_session_t *self = calloc (1, sizeof (*self));
    if (!self)
        return NULL;
    self->events = events;
    self->owner = owner;
    if (new_h2 (self) ||
        nghttp2_submit_settings (self->h2, NGHTTP2_FLAG_NONE, settings,
                                 sizeof (settings) / sizeof (settings[0])) ||
        nghttp2_session_set_local_window_size (self->h2, NGHTTP2_FLAG_NONE, 0, WINDOW_BYTES))
        grpc_session_destroy (&self);
    return self;
}

void grpc_session_destroy (grpc_session_t **self_p)
{
    grpc_session_t *self = *self_p;
    if (!self)
        return;
    while (self->streams)
        free_stream (self->streams);
    nghttp2_session_del (self->h2);
    buffer_free (&self->output);
    free (self);
    *self_p = NULL;
}

int grpc_session_receive (grpc_session_t *self, const uint8_t *data, size_t size)
{
    if (!self->failed && nghttp2_session_mem_recv (self->h2, data, size) < 0)
        self->failed = true;
    if (!self->failed)
        advance_all (self);
    return self->failed ? -1 : 0;
}

/*  Adds frames to the output. Returns false if there are none now. */
static bool add_frames (grpc_session_t *self)
{
    size_t before = self->output.size;
    while (!self->failed && self->output.size < OUTPUT_BYTES) {
        const uint8_t *data;
        ssize_t size = nghttp2_session_mem_send (self->h2, &data);
        if (size <= 0) {
            self->failed |= size < 0;
            break;
        }
        buffer_append (&self->output, data, (size_t)size);
    }
    self->failed |= self->output.failed;
    return self->output.size > before;
}

size_t grpc_session_output (grpc_session_t *self, const uint8_t **ret_data)
{
    if (self->output_sent == self->output.size) {
        buffer_clear (&self->output);
        self->output_sent = 0;
        while (add_frames (self))
            advance_all (self); /* an answer may have been sent, so that the next one can follow */
        if (!self->output.size) /* an idle connection needs no memory */
            buffer_free (&self->output);
    }
    size_t size = self->output.size - self->output_sent;
    *ret_data = size ? self->output.data + self->output_sent : NULL;
    return size;
}

void grpc_session_sent (grpc_session_t *self, size_t size)
{
    assert (size <= self->output.size - self->output_sent);
    self->output_sent += size;
}

void grpc_stream_cut (grpc_stream_t *self)
{
    self->state |= FINISHED;
    (void)nghttp2_submit_rst_stream (self->session->h2, NGHTTP2_FLAG_NONE, self->id,
                                     NGHTTP2_CANCEL);
}

grpc_stream_t *grpc_session_streams (const grpc_session_t *self)
{
    return self->streams;
}

void grpc_session_close (grpc_session_t *self)
{
    (void)nghttp2_submit_goaway (self->h2, NGHTTP2_FLAG_NONE,
                                 nghttp2_session_get_last_proc_stream_id (self->h2),
                                 NGHTTP2_NO_ERROR, NULL, 0);
}

bool grpc_session_is_over (const grpc_session_t *self)
{
    return self->failed ||
           (self->output_sent == self->output.size && !nghttp2_session_want_read (self->h2) &&
            !nghttp2_session_want_write (self->h2));
}
