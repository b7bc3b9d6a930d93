/*  old_checkpoints - finds the checkpoints that a rank has left behind when it moved */
#include "cli/client/old_checkpoints.h"

#include <ctype.h>
#include <stdio.h>

static const char digits[] = "0123456789";

/*  An output that is a checkpoint, or in one. */
typedef struct {
    const char *series;      /* the path, with a tab in place of each number of its last name */
    const char *path, *name; /* of the checkpoint */
    uint64_t number;
    chosen_output_t *output;
} part_t;

typedef struct {
    ARRAY (part_t) parts;
    ARRAY (const char *) links; /* their targets, between slashes */
    size_t found;
    const char *example;
    arena_t *arena;
} search_t;

static bool has_word (const char *name)
{
    return strcasestr (name, "checkpoint") || strcasestr (name, "ckpt");
}

static void add_part (search_t *self, chosen_output_t *output, size_t start, size_t end)
{
    const char *path = arena_strndup (self->arena, output->file.path, end);
    char *series = arena_strdup (self->arena, path), *to = series + start;
    for (const char *at = path + start; *at; to++) {
        size_t size = strspn (at, digits);
        *to = (char)(size ? '\t' : *at);
        at += size ? size : 1;
    }
    *to = 0;
    *array_add (&self->parts) = (part_t){series, path, path + start, 0, output};
}

static void add_output (search_t *self, chosen_output_t *output)
{
    char path[BUNDLE_PATH_MAX + 1], *rest = path;
    bool is_among = false; /* the folder is one for checkpoints */
    (void)snprintf (path, sizeof (path), "%s", output->file.path);
    for (const char *name; (name = strsep (&rest, "/"));) {
        const size_t start = (size_t)(name - path);
        const bool has_number = strpbrk (name, digits);
        if (has_number && (is_among || has_word (name)))
            add_part (self, output, start, start + strlen (name));
        is_among = !has_number && has_word (name);
    }
    if (output->file.kind == BUNDLE_LINK)
        *array_add (&self->links) = arena_printf (self->arena, "/%s/", output->file.text);
}

static int compare_parts (const void *a, const void *b)
{
    const part_t *x = a, *y = b;
    int order = strcmp (x->series, y->series);
    order = order ? order : (x->number > y->number) - (x->number < y->number);
    return order ? order : strcmp (x->path, y->path);
}

/*  Gives the parts the first number in which their names differ, and sorts them by it. */
static void sort_series (part_t *parts, size_t count)
{
    size_t same = strlen (parts->name);
    for (size_t i = 1; i < count; i++)
        while (strncmp (parts[i].name, parts->name, same) != 0)
            same--;
    while (same && isdigit ((unsigned char)parts->name[same - 1]))
        same--;
    for (size_t i = 0; i < count; i++)
        parts[i].number = strtoull (parts[i].name + same, NULL, 10);
    qsort (parts, count, sizeof (*parts), compare_parts);
}

/*  Recognizes 0 1 2, 99 199 299, and 100 200 237: a training saves at its end, too. */
static bool has_no_gap (const part_t *parts, size_t count)
{
    const uint64_t first = parts->number, last = parts[count - 1].number;
    uint64_t interval = 0, steps = 0;
    for (size_t i = 1; i < count; i++) {
        const uint64_t step = parts[i].number - parts[i - 1].number;
        interval = interval ? interval : step;
        steps += step > 0;
        if (step > interval || (step && step < interval && parts[i].number != last))
            return false;
    }
    return steps > 1 && (!first || first == interval || first == interval - 1);
}

static bool is_data (const part_t *part)
{
    return part->output->file.kind != BUNDLE_FOLDER && part->output->file.kind != BUNDLE_LINK;
}

/*  Decides about the parts of one checkpoint, which has a lower number than the newest one. */
static void mark_checkpoint (search_t *self, const part_t *parts, size_t count, size_t newest_run)
{
    const char *name = arena_printf (self->arena, "/%s/", parts->name);
    bool has_data = false, stays = false;
    for (size_t i = 0; i < count; i++) {
        has_data |= is_data (&parts[i]);
        stays |= is_data (&parts[i]) && parts[i].output->run == newest_run;
    }
    for (size_t i = 0; i < self->links.count && !stays; i++)
        stays = strstr (self->links.items[i], name);
    if (stays || !has_data)
        return;
    for (size_t i = 0; i < count; i++)
        parts[i].output->is_old = true;
    if (!self->found++)
        self->example = parts->path;
}

static void mark_series (search_t *self, part_t *parts, size_t count)
{
    const part_t *newest = NULL;
    sort_series (parts, count);
    for (const part_t *part = parts; part < parts + count; part++)
        if (is_data (part) && (!newest || part->output->written >= newest->output->written))
            newest = part;
    if (!newest || has_no_gap (parts, count))
        return;
    for (size_t first = 0, end = 0; parts[first].number < newest->number; first = end) {
        while (!strcmp (parts[end].path, parts[first].path))
            end++;
        mark_checkpoint (self, parts + first, end - first, newest->output->run);
    }
}

size_t old_checkpoints_mark (chosen_output_t *outputs, size_t count, arena_t *arena,
                             const char **ret_example)
{
    search_t self = {.arena = arena};
    for (size_t i = 0; i < count; i++)
        add_output (&self, &outputs[i]);
    part_t *parts = self.parts.items;
    if (self.parts.count)
        qsort (parts, self.parts.count, sizeof (*parts), compare_parts);
    for (size_t first = 0, end = 0; first < self.parts.count; first = end) {
        while (end < self.parts.count && !strcmp (parts[end].series, parts[first].series))
            end++;
        mark_series (&self, parts + first, end - first);
    }
    array_free (&self.parts);
    array_free (&self.links);
    *ret_example = self.example;
    return self.found;
}
