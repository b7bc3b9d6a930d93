/*  spare - gives up the earlier models of jobs (actors/protocol/tables/job_models.h)

    That happens only when a majority of the masters would refuse a chunk, so one master with a full disk costs no
    model. The ledger drops them, each master deletes them as after a purge, and the sender tries again. */
#include "actors/chunks/master/chunks_private.h"

#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/tables/job_models.h"

#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>

enum {
    SETTLE_MS = 2000, /* until the other masters and actors have deleted what was dropped */
    STREAK_MS = 60000 /* drops that are closer together are for the same upload */
};

/*  Returns the rows of all jobs, or none. */
static size_t read_rows (const chunks_t *self, arena_t *arena, job_models_t **ret_rows,
                         int64_t *ret_clock_ms)
{
    size_t count = 0;
    tables_txn_t *txn = tables_begin (self->args->tables, false, NULL);
    if (!txn ||
        ledger_list (txn, LEDGER_MODELS, NULL, NULL, 0, arena, (void **)ret_rows, &count, NULL))
        count = 0;
    *ret_clock_ms = txn ? (int64_t)ledger_number (txn, LEDGER_CLOCK) : 0;
    tables_abort (&txn);
    return count;
}

/*  Returns true if this is the store of files, and that of checkpoints is on the same file system. */
static bool shares_disk (const chunks_t *self)
{
    const char *dir = self->args->dir;
    const char *slash = strrchr (dir, '/');
    char other[PATH_MAX];
    struct stat own;
    struct stat status;
    (void)snprintf (other, sizeof (other), "%.*scheckpoints", slash ? (int)(slash + 1 - dir) : 0,
                    dir);
    return !self->args->checkpoints && !stat (dir, &own) && !stat (other, &status) &&
           own.st_dev == status.st_dev;
}

void spare_measure (chunks_t *self)
{
    arena_t arena;
    job_models_t *rows = NULL;
    int64_t clock_ms = 0;
    arena_init (&arena, 0, NULL, 0);
    const size_t count = shares_disk (self) ? read_rows (self, &arena, &rows, &clock_ms) : 0;
    self->room.spare_bytes = job_models_count_spare (rows, count);
    arena_reset (&arena);
}

/*  If the sender does not tell how much it needs, each drop doubles what has given way. */
static bool drop_more (chunks_t *self, context_t *ctx, const job_models_t *rows, size_t count,
                       int64_t clock_ms, uint64_t needed)
{
    room_t *room = &self->room;
    model_drop_t drops[MODEL_DROPS_MAX];
    uint64_t bytes = 0;
    if (context_now (ctx) - room->dropped_ns > MS_TO_NS (STREAK_MS))
        room->dropped_bytes = 0;
    needed = needed ? needed : room->dropped_bytes;
    const size_t chosen = job_models_choose_drops (rows, count, clock_ms, needed, drops, &bytes);
    if (!chosen)
        return false;
    log_info (context_log (ctx), "the masters are full: dropping earlier models",
              LOG_TEXT ("first_job", drops[0].job_id), LOG_UINT ("bytes", bytes));
    (void)command_propose (ctx, &drop_models_record,
                           &(drop_models_t){{drops, chosen}, .time_ms = context_wall_ms (ctx)});
    room->dropped_bytes += bytes;
    room->dropped_ns = context_now (ctx);
    return true;
}

static bool is_settling (const chunks_t *self, const context_t *ctx)
{
    return collect_awaits_purge (self) ||
           context_now (ctx) - self->collect.purged_ns < MS_TO_NS (SETTLE_MS);
}

bool spare_give_way (chunks_t *self, context_t *ctx, const file_chunk_put_t *put)
{
    arena_t arena;
    job_models_t *rows = NULL;
    int64_t clock_ms = 0;
    if (!self->args->checkpoints && !(room_lacks_disk (self) && shares_disk (self)))
        return false;
    if (self->args->checkpoints && put->total > room_for_run (self))
        return false;
    if (self->room.dropped_ns && context_now (ctx) - self->room.dropped_ns < MS_TO_NS (SETTLE_MS))
        return true;
    arena_init (&arena, 0, NULL, 0);
    const size_t count = read_rows (self, &arena, &rows, &clock_ms);
    const bool gives =
        count && (is_settling (self, ctx) || drop_more (self, ctx, rows, count, clock_ms, put->left));
    arena_reset (&arena);
    return gives;
}
