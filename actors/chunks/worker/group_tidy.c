/*  group_tidy - deletes the states of a training when its job has ended */
#include "actors/chunks/worker/group_tidy.h"

#include "actors/chunks/worker/listing.h"
#include "actors/protocol/messages/cluster.h"
#include "storage/tree.h"

#include <dirent.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>

enum { PERIOD_MS = 5000, ANSWER_MS = 10000, FOLDERS = 3 };

/*  Fills in the path of one of the folders. Returns true if it is there, and no link. */
static bool find_folder (const group_tidy_t *self, const tidy_dir_t *dir, size_t index,
                         char path[PATH_MAX])
{
    static const char *const names[FOLDERS] = {GROUP_FOLDER, "state-", "history-"};
    struct stat status;
    snprintf (path, PATH_MAX, "%s/%s.%" PRIu64 "/%s%s", self->space->tasks, dir->job_id, dir->rank,
              names[index], index ? dir->job_id : "");
    return !lstat (path, &status) && S_ISDIR (status.st_mode);
}

static void list_dirs (group_tidy_t *self)
{
    DIR *tasks = opendir (self->space->tasks);
    const struct dirent *item;
    while (tasks && (item = readdir (tasks))) {
        char path[PATH_MAX];
        const char *dot = strrchr (item->d_name, '.');
        tidy_dir_t dir = {.rank = dot ? strtoull (dot + 1, NULL, 10) : 0};
        size_t size = dot ? (size_t)(dot - item->d_name) : 0;
        if (!size || size >= sizeof (dir.job_id))
            continue;
        memcpy (dir.job_id, item->d_name, size);
        if (find_folder (self, &dir, 0, path))
            *array_add (&self->dirs) = dir;
    }
    if (tasks)
        closedir (tasks);
}

static void drop_used (group_tidy_t *self, const task_states_t *states)
{
    for (size_t k = 0; k < states->tasks.count; k++)
        for (size_t i = self->dirs.count; i-- > 0;)
            if (self->dirs.items[i].rank == states->tasks.items[k].rank &&
                !strcmp (self->dirs.items[i].job_id, states->tasks.items[k].job_id))
                array_remove (&self->dirs, i);
}

static void delete_states (const group_tidy_t *self, context_t *ctx, const tidy_dir_t *dir)
{
    char path[PATH_MAX];
    nexus_error_t error;
    for (size_t i = FOLDERS; i-- > 0;)
        if (find_folder (self, dir, i, path) && tree_remove (path, &error))
            log_warning (context_log (ctx), "the state of a training can't be deleted",
                         LOG_TEXT ("why", error.text));
}

static void ask_master (group_tidy_t *self, context_t *ctx)
{
    size_t count = self->space->fetcher.masters.count;
    if (!count || !self->dirs.count)
        return;
    const tidy_dir_t *dir = &self->dirs.items[self->dirs.count - 1];
    address_t to =
        address_remote (&self->space->fetcher.masters.items[self->looks % count], "checkpoints", 0);
    rank_copies_get_t get = {.job_id = dir->job_id, .rank = dir->rank};
    self->request = context_request (ctx, &to, &rank_copies_get_record, &get, ANSWER_MS);
}

void group_tidy_poll (group_tidy_t *self, context_t *ctx)
{
    address_t executor = address_local ("executor", 0);
    if (self->request || context_now (ctx) < self->due_ns)
        return;
    self->due_ns = context_now (ctx) + MS_TO_NS (PERIOD_MS);
    self->looks++;
    self->dirs.count = 0;
    list_dirs (self);
    if (self->dirs.count)
        self->request = context_request (ctx, &executor, &task_states_get_record,
                                         &(task_states_get_t){0}, ANSWER_MS);
}

bool group_tidy_take_reply (group_tidy_t *self, context_t *ctx, const message_t *reply)
{
    const task_states_t *states = message_body (reply, task_states);
    const failure_t *failure = message_body (reply, failure);
    if (!self->request || reply->correlation != self->request)
        return false;
    self->request = 0;
    if (states)
        drop_used (self, states);
    else if (failure && failure->code == NEXUS_CONFLICT)
        delete_states (self, ctx, &self->dirs.items[--self->dirs.count]);
    else if (!failure || failure->code == NEXUS_DENIED) /* the job runs on */
        self->dirs.count--;
    else
        return true;
    ask_master (self, ctx);
    return true;
}
