/*  reach - tells the owner of a machine what jobs can read and write there */
#include "actors/executor/sandbox/reach.h"

#define ROW "%-8s%-9s%s"

static void add_rows (const view_t *view, view_kind_t kind, const char *access, bool only_shares,
                      buffer_t *out)
{
    for (size_t i = 0; i < view->entries.count; i++) {
        const view_entry_t *entry = &view->entries.items[i];
        const bool is_shared = entry->why == VIEW_FOR_SHARE;
        if (entry->kind == kind && (is_shared || !only_shares))
            buffer_printf (out, ROW "%s\n", access, view_why_name (entry->why), entry->path,
                           only_shares ? " (in an image)" : "");
    }
}

void reach_describe (const view_t *view, const protection_t *protection, bool hides,
                     const char *user, buffer_t *out)
{
    const bool isolated = protection->isolated;
    buffer_printf (out, ROW "\n", "ACCESS", "WHY", "PATH");
    if (!isolated)
        buffer_printf (out, ROW "%s\n", "write", "system", "all that this user can: ", user);
    else
        buffer_printf (out, ROW "\n", "write", "job",
                       "its working directory, home, temporary files and GPUs");
    if (isolated && protection->sandbox == SANDBOX_LANDLOCK)
        buffer_printf (out, ROW "\n", "write", "system", "/dev/shm and /proc");
    if (isolated || !*protection->no_images) {
        add_rows (view, VIEW_WRITE, "write", !isolated, out);
        add_rows (view, VIEW_READ, "read", !isolated, out);
    }
    if (isolated && protection->sandbox == SANDBOX_LANDLOCK)
        add_rows (view, VIEW_LISTED, "list", false, out);
    if (hides)
        add_rows (view, VIEW_HIDDEN, "hidden", false, out);
    if (*protection->gaps)
        buffer_printf (out, "Gaps: %s\n", protection->gaps);
}
