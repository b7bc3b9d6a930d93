/*  kept - defines the messages about outputs that stay on their worker, and describes such outputs */
#include "actors/protocol/messages/kept.h"

#include "runtime/record/units.h"

#include <time.h>

/* clang-format off */
#define RECORD_SELF kept_chunk_get_t
RECORD_DEFINE (kept_chunk_get, 380, 0, "Reads a chunk of an output that stays on its worker.", KEPT_CHUNK_GET)
#undef RECORD_SELF
#define RECORD_SELF kept_chunk_t
RECORD_DEFINE (kept_chunk, 381, 0, "A chunk of an output that stays on its worker.", KEPT_CHUNK)
#undef RECORD_SELF
#define RECORD_SELF pack_progress_t
RECORD_DEFINE (pack_progress, 382, 0, "Tells how much of a bundle is sent.", PACK_PROGRESS)
#undef RECORD_SELF
#define RECORD_SELF copy_awaited_t
RECORD_DEFINE (copy_awaited, 383, 0, "Tells that a rank waits for the copy of its checkpoint.", COPY_AWAITED)
#undef RECORD_SELF
/* clang-format on */

bool kept_is_current (const task_t *task, size_t run)
{
    const task_run_t *runs = task->runs.items;
    for (size_t i = run + 1; i < task->runs.count; i++)
        if (record_key_equal (&runs[i].worker, &runs[run].worker) &&
            !(record_key_is_zero (&runs[i].outputs) && record_key_is_zero (&runs[i].kept.bundle)))
            return false;
    return !record_key_is_zero (&runs[run].kept.bundle);
}

const char *kept_format_time (int64_t time_ms, arena_t *arena)
{
    time_t seconds = (time_t)(time_ms / 1000);
    struct tm utc;
    char text[40];
    if (!gmtime_r (&seconds, &utc) || !strftime (text, sizeof (text), "%Y-%m-%d %H:%M UTC", &utc))
        return "an unknown time";
    return arena_strdup (arena, text);
}

const char *kept_describe (const kept_outputs_t *kept, const char *worker_name, arena_t *arena)
{
    return arena_printf (arena, "%s (%s) stay%s on worker %s until %s", kept->names,
                         figure_bytes (kept->bytes).text, kept->files == 1 ? "s" : "", worker_name,
                         kept_format_time (kept->until_ms, arena));
}
