/*  exchange - turns a gRPC request into calls of an operation, and their answers into messages */
#include "actors/gateway/grpc/exchange.h"

#include "runtime/record/protobuf.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

enum { INPUT_BYTES_MAX = 16 << 20, OUTPUT_BYTES_MAX = 128 << 20 };

static void fail (grpc_exchange_t *self, grpc_code_t code, const char *format, ...)
    __attribute__ ((format (printf, 3, 4)));
static void fail (grpc_exchange_t *self, grpc_code_t code, const char *format, ...)
{
    char text[1000];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (text, sizeof (text), format, arguments);
    va_end (arguments);
    buffer_free (&self->messages);
    self->more = false;
    const char *copy = arena_strdup (&self->arena, text);
    self->status = (grpc_status_t){.code = code, .text = copy ? copy : "out of memory"};
    if (self->faults) {
        self->status.faults = self->faults->items;
        self->status.fault_count = self->faults->count;
    }
}

/*  Empties the list of errors. Returns false if there is no memory for it. */
static bool begin_faults (grpc_exchange_t *self)
{
    self->faults = arena_alloc (&self->arena, sizeof (*self->faults));
    return self->faults != NULL;
}

/*  ---- the request ------------------------------------------------------------------ */

static void read_metadata (grpc_exchange_t *self, const grpc_stream_t *stream)
{
    const char *stale = stream->metadata[GRPC_STALE];
    operation_read_headers (&self->call, stream->metadata[GRPC_IDEMPOTENCY_KEY],
                            stream->metadata[GRPC_AFTER], &self->arena, self->faults);
    if (*stale && strcmp (stale, "true") != 0 && strcmp (stale, "false") != 0)
        record_fault (self->faults, &self->arena, "stale", 0, "expected true or false");
    self->call.stale = strcmp (stale, "true") == 0;
}

static void encode_input (grpc_exchange_t *self)
{
    const record_t *record = self->method.operation->input;
    buffer_clear (&self->input);
    if (record)
        record_encode (record, self->value, &self->input);
    self->call.input = (record_bytes_t){self->input.data, self->input.size};
}

bool grpc_exchange_begin (grpc_exchange_t *self, const grpc_stream_t *stream, const uint8_t *data,
                          size_t size)
{
    const record_t *record = self->method.operation->input;
    arena_init (&self->arena, INPUT_BYTES_MAX, NULL, 0);
    arena_init (&self->output, OUTPUT_BYTES_MAX, NULL, 0);
    if (!begin_faults (self)) {
        fail (self, GRPC_UNAVAILABLE, "this master has no memory for the call: ask another");
        return false;
    }
    read_metadata (self, stream);
    if (record) {
        self->value = arena_alloc (&self->arena, record->size);
        (void)record_from_protobuf (record, data, size, 0, &self->arena, self->value, self->faults);
    }
    const record_faults_t *faults = self->faults;
    if (faults->count) {
        fail (self, GRPC_INVALID_ARGUMENT, "the request has %zu error%s: %s%s%s", faults->count,
              faults->count == 1 ? "" : "s", faults->items[0].path,
              faults->items[0].path[0] ? ": " : "", faults->items[0].message);
        return false;
    }
    encode_input (self);
    self->call.operation = self->method.operation->name;
    self->call.user = self->caller.name;
    self->call.role = (int)self->caller.role;
    self->call.address = self->address;
    self->call.token = self->caller.token;
    self->call.file_token = self->caller.file_token;
    return true;
}

/*  ---- the answer --------------------------------------------------------------------- */

static void put_message (grpc_exchange_t *self, const record_t *record, const void *value)
{
    unsigned flags = self->caller.role == API_ADMIN ? RECORD_SHOW_SECRETS : 0;
    size_t start = grpc_message_open (&self->messages);
    if (record)
        record_to_protobuf (record, value, flags, &self->messages);
    grpc_message_close (&self->messages, start);
}

static const record_field_t *find_field (const record_t *record, const char *name)
{
    for (size_t i = 0; i < record->field_count; i++)
        if (strcmp (record->fields[i].name, name) == 0)
            return &record->fields[i];
    return NULL;
}

/*  Appends what is new as the next messages of a stream, and prepares the next call. */
static void continue_stream (grpc_exchange_t *self, const void *output)
{
    const follow_t *follow = self->method.follow;
    const record_t *record = self->method.operation->output;
    unsigned found = follow->next (self->value, output);
    if (found & FOLLOW_NEW && follow->items) {
        struct {
            char *items;
            size_t count;
        } list;
        const record_field_t *field = find_field (record, follow->items);
        memcpy (&list, (const char *)output + field->offset, sizeof (list));
        for (size_t i = 0; i < list.count; i++)
            put_message (self, field->record, list.items + i * field->record->size);
    } else if (found & FOLLOW_NEW) {
        put_message (self, record, output);
    }
    self->more = found & FOLLOW_MORE;
    if (self->more)
        encode_input (self);
}

static void put_output (grpc_exchange_t *self, const record_bytes_t *encoded)
{
    const record_t *record = self->method.operation->output;
    void *output = record ? arena_alloc (&self->output, record->size) : NULL;
    nexus_error_t error;
    if (record && record_decode_in_place (record, encoded->data, encoded->size, &self->output,
                                          output, &error))
        fail (self, GRPC_INTERNAL, "the answer cannot be read: %s", error.text);
    else if (self->method.follow)
        continue_stream (self, output);
    else
        put_message (self, record, output);
}

static void put_failure (grpc_exchange_t *self, const api_answer_t *answer)
{
    size_t count = answer->errors.count && begin_faults (self) ? answer->errors.count : 0;
    for (size_t i = 0; i < count; i++) {
        const problem_fault_t *from = &answer->errors.items[i];
        record_fault (self->faults, &self->arena, from->path, (int)from->line, "%s", from->message);
    }
    fail (self, grpc_code ((nexus_code_t)answer->code), "%s", answer->text);
}

void grpc_exchange_end (grpc_exchange_t *self, const message_t *reply)
{
    const api_answer_t *answer = message_body (reply, api_answer);
    const failure_t *failure = message_body (reply, failure);
    arena_reset (&self->output);
    self->more = false;
    if (!answer) {
        fail (self, failure ? grpc_code ((nexus_code_t)failure->code) : GRPC_UNAVAILABLE, "%s",
              failure ? failure->text : "the gateway sent the wrong kind of answer");
        return;
    }
    snprintf (self->index, sizeof (self->index), "%" PRIu64, answer->index);
    self->pairs[0] = (record_pair_t){"x-nexus-index", self->index};
    self->pairs[1] =
        (record_pair_t){"x-nexus-leader", arena_strdup (&self->output, answer->leader)};
    self->metadata = (record_map_t){self->pairs, self->pairs[1].value ? 2 : 1};
    if (answer->code)
        put_failure (self, answer);
    else
        put_output (self, &answer->output);
}

void grpc_exchange_free (grpc_exchange_t *self)
{
    buffer_free (&self->input);
    buffer_free (&self->messages);
    arena_reset (&self->output);
    arena_reset (&self->arena);
    self->faults = NULL;
}
