/*  stack_text - gives the stacks from py-spy and from faulthandler one form */
#include "actors/executor/stacks/stack_text.h"

#include "actors/executor/shorten.h"

#include <stdio.h>

enum { FRAMES_MAX = 100 }; /* of a thread, as in faulthandler */

typedef struct {
    char *text;
    const char *folder;
    size_t size, threads;
    size_t frames; /* of the present thread */
} writer_t;

static const char *shorten_path (const char *path, const char *folder)
{
    const char *const roots[] = {"/site-packages/", "/dist-packages/", folder, "/lib/python3.",
                                 "/python/"};
    for (size_t i = 0; i < sizeof (roots) / sizeof (*roots); i++) {
        const char *root = strstr (path, roots[i]);
        const char *slash = root ? strchr (root + strlen (roots[i]) - 1, '/') : NULL;
        if (slash)
            return slash + 1;
    }
    return path;
}

static void add_frame (writer_t *self, const char *function, const char *path, long long line)
{
    char name[100], file[200], text[400];
    if (!function || !path || self->frames == FRAMES_MAX || self->size == STACK_TEXT_MAX)
        return;
    const bool begins = !self->frames++;
    self->threads += begins;
    shorten_to_line (function, name, sizeof (name));
    shorten_to_line (shorten_path (path, self->folder), file, sizeof (file));
    const size_t size = (size_t)snprintf (text, sizeof (text), "%s%s%s (%s:%lld)\n",
                                          begins && self->threads > 1 ? STACK_TEXT_THREAD : "",
                                          self->threads > 1 ? "  " : "", name, file, line);
    const bool fits = self->size + size + sizeof ("...\n") <= STACK_TEXT_MAX;
    (void)snprintf (self->text + self->size, STACK_TEXT_MAX - self->size, "%s",
                    fits ? text : "...\n");
    self->size = fits ? self->size + size : STACK_TEXT_MAX;
}

/*  The line is:   File "PATH", line NUMBER in FUNCTION */
static void add_line (writer_t *self, char *line)
{
    static const char start[] = "  File \"", middle[] = "\", line ", end[] = " in ";
    if (strncmp (line, start, strlen (start)) != 0)
        return;
    char *path = line + strlen (start), *number = strstr (path, middle);
    const char *function = number ? strstr (number, end) : NULL;
    if (!function)
        return;
    *number = 0;
    add_frame (self, function + strlen (end), path, strtoll (number + strlen (middle), NULL, 10));
}

/*  Both tools list the newest thread first. */
void stack_text_from_faulthandler (const char *dump, const char *folder, char out[STACK_TEXT_MAX])
{
    writer_t writer = {.text = out, .folder = folder};
    char *copy = memory_copy_text (dump);
    *out = 0;
    if (strstr (dump, "\n\n...\n")) {
        writer.size = (size_t)snprintf (out, STACK_TEXT_MAX,
                                        "(with over 100 threads, only py-spy shows the main one)\n");
        writer.threads = 1;
    }
    for (size_t i = strlen (copy); i-- > 0;) {
        if (i && (copy[i - 1] != '\n' || copy[i] != '\n'))
            continue;
        writer.frames = 0;
        for (char *rest = copy + i; rest;)
            add_line (&writer, strsep (&rest, "\n"));
    }
    free (copy);
}

void stack_text_from_py_spy (const char *json, const char *folder, char out[STACK_TEXT_MAX])
{
    writer_t writer = {.text = out, .folder = folder};
    json_t *threads = json_loads (json, 0, NULL);
    *out = 0;
    for (size_t i = json_array_size (threads); i-- > 0;) {
        const json_t *frames = json_object_get (json_array_get (threads, i), "frames");
        writer.frames = 0;
        for (size_t k = 0; k < json_array_size (frames); k++) {
            const json_t *frame = json_array_get (frames, k);
            add_frame (&writer, json_string_value (json_object_get (frame, "name")),
                       json_string_value (json_object_get (frame, "filename")),
                       json_integer_value (json_object_get (frame, "line")));
        }
    }
    json_decref (threads);
}

size_t stack_text_measure_main (const char *stack, size_t frames)
{
    const char *end = stack;
    for (; frames && strchr (end, '\n') &&
           strncmp (end, STACK_TEXT_THREAD, strlen (STACK_TEXT_THREAD)) != 0;
         frames--)
        end = strchr (end, '\n') + 1;
    return (size_t)(end - stack);
}
