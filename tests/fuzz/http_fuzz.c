/*  http_fuzz - requests and their targets, from strangers

    Whatever uri_parse accepts has no control characters and no way out of its path;
    its query comes back the same through uri_escape. A request is read the same way,
    however its bytes were cut, and no line of its head hides another one.
*/
#include "actors/gateway/http/download.h"
#include "actors/gateway/http/parser.h"
#include "actors/gateway/http/routes.h"
#include "actors/gateway/http/uri.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static void check_text (const char *text)
{
    for (; *text; text++)
        assert ((unsigned char)*text >= ' ' && *text != 127);
}

static void try_target (const char *target)
{
    arena_t arena;
    const char *path, *again;
    record_map_t query, query_again;
    route_arguments_t arguments;
    char allow[64];
    arena_init (&arena, 1 << 20, NULL, 0);
    if (uri_parse (target, &arena, &path, &query, NULL) == 0) {
        assert (path[0] == '/' && !strstr (path, "/../") && !strstr (path, "//"));
        check_text (path);
        (void)routes_find ("GET", path, &arguments, allow);
        buffer_t out = {0};
        buffer_append (&out, "/?", 2);
        for (size_t i = 0; i < query.count; i++) {
            check_text (query.items[i].key);
            check_text (query.items[i].value);
            uri_escape (query.items[i].key, &out);
            buffer_append (&out, "=", 1);
            uri_escape (query.items[i].value, &out);
            buffer_append (&out, "&", 1);
        }
        buffer_append (&out, "", 1);
        if (out.size <= URI_TARGET_MAX) {
            assert (!uri_parse ((const char *)out.data, &arena, &again, &query_again, NULL));
            assert (query_again.count == query.count);
            for (size_t i = 0; i < query.count; i++)
                assert (!strcmp (query.items[i].value, query_again.items[i].value));
        }
        buffer_free (&out);
    }
    arena_reset (&arena);
}

/*  What became of the bytes when they came in such pieces. */
typedef struct {
    http_parse_t head, body;
    size_t used, content;
    const char *fault;
} outcome_t;

static outcome_t try_request (const char *text, size_t size, size_t piece)
{
    outcome_t outcome = {.head = HTTP_INCOMPLETE, .body = HTTP_INCOMPLETE};
    http_head_t head = {0};
    buffer_t content = {.limit = 1000};
    char *bytes = malloc (size + 1);
    size_t came = 0;
    if (!bytes)
        return outcome;
    memcpy (bytes, text, size);
    while (outcome.head == HTTP_INCOMPLETE && came < size) {
        came = came + piece < size ? came + piece : size;
        outcome.head = http_head_parse (&head, bytes, came, &outcome.used);
    }
    outcome.fault = head.fault;
    if (outcome.head == HTTP_COMPLETE) {
        check_text (head.method);
        check_text (head.target);
        for (size_t i = 0; i < head.header_count; i++)
            assert (!strpbrk (head.headers[i].key, " \t\r\n:") &&
                    !strpbrk (head.headers[i].value, "\r\n"));
        for (size_t used = 0; outcome.body == HTTP_INCOMPLETE; outcome.used += used) {
            outcome.body = http_body_parse (&head.body, bytes + outcome.used, came - outcome.used,
                                            &content, &used);
            assert (outcome.used + used <= came);
            if (outcome.body == HTTP_INCOMPLETE && came == size)
                break;
            came = came + piece < size ? came + piece : size;
        }
        outcome.content = content.size;
        outcome.fault = outcome.body == HTTP_REFUSED ? head.body.fault : NULL;
    }
    buffer_free (&content);
    free (bytes);
    return outcome;
}

/*  It must not matter how the bytes were cut on their way. */
static void try_requests (const char *text, size_t size)
{
    outcome_t whole = try_request (text, size, size), cut = try_request (text, size, 1);
    assert (whole.head == cut.head && whole.body == cut.body && whole.fault == cut.fault);
    assert (whole.content == cut.content);
    assert (whole.body != HTTP_COMPLETE || whole.used == cut.used || whole.content == 0);
}

/*  The text is a Range, and after a line break an If-Range and If-None-Match. */
static void try_range (char *text)
{
    arena_t arena = {0};
    download_t download = {0};
    model_file_query_t query = {.model = ""};
    const char *range = strsep (&text, "\n");
    download.known = text;
    download_begin (&download, range, text ? text : "", &query, &arena);
    assert (strlen (query.model) <= MODEL_ID_MAX);
    (void)download_continue (&download, &(model_file_piece_t){.model = "ab", .size = 1000}, &query);
    assert (download.status >= 304 || query.offset + download.bytes <= 1000);
    arena_reset (&arena);
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    char *text = malloc (size + 1);
    if (!text)
        return 0;
    memcpy (text, data, size);
    text[size] = 0;
    try_target (text);
    try_requests (text, size);
    try_range (text);
    free (text);
    return 0;
}
