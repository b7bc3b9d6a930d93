/*  ephemeral - the name, the directory and the time of a worker that leaves no trace on its machine */
#include "cli/worker/ephemeral.h"

#include "actors/node/node.h"
#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "storage/tree.h"

#include <dirent.h>
#include <errno.h>
#include <sodium.h>
#include <time.h>
#include <unistd.h>

#define MARK "ephemeral" /* a file in the directory, with the name of the machine */

enum { SET_UP_S = 600, MARGIN_MIN_S = 30, MARGIN_MAX_S = 600, HOST_SIZE = 256 };

bool ephemeral_is_wanted (const options_t *options)
{
    return options_flag (options, "ephemeral") || options_text (options, "idle") ||
           options_text (options, "lifetime");
}

const char *ephemeral_make_name (const char *host, arena_t *arena)
{
    (void)!sodium_init ();
    return arena_printf (arena, "%.54s-%08x", host, randombytes_random ());
}

/*  ---- the directory ------------------------------------------------------------------------- */

static int stop_walk (void *self, const tree_entry_t *entry)
{
    (void)self, (void)entry;
    return 1;
}

static bool keeps_outputs (const char *dir, arena_t *arena)
{
    return tree_walk (arena_printf (arena, "%s/kept", dir), stop_walk, NULL, NULL) > 0 ||
           tree_walk (arena_printf (arena, "%s/sending", dir), stop_walk, NULL, NULL) > 0;
}

/*  Machines may share the parent, and not see each other's locks. A worker has no lock during its set-up. */
static bool is_left_over (const char *dir, const char *host, arena_t *arena)
{
    const char *mark = arena_printf (arena, "%s/" MARK, dir);
    buffer_t text = {0};
    struct stat status;
    const bool may_be = stat (mark, &status) == 0 && status.st_uid == geteuid () &&
                        S_ISREG (status.st_mode) && !file_read (mark, HOST_SIZE, &text, NULL) &&
                        text.size == strlen (host) + 1 &&
                        memcmp (text.data, host, text.size - 1) == 0 &&
                        (access (arena_printf (arena, "%s/membership", dir), F_OK) == 0 ||
                         time (NULL) - status.st_mtime > SET_UP_S);
    buffer_free (&text);
    const int lock = may_be ? node_lock_dir (dir, NULL) : -1;
    if (lock >= 0)
        close (lock);
    return lock >= 0;
}

static void sweep (const char *parent, const char *host)
{
    DIR *folder = opendir (parent);
    for (const struct dirent *entry; folder && (entry = readdir (folder));) {
        arena_t arena = {.limit = 0};
        const char *dir = arena_printf (&arena, "%s/%s", parent, entry->d_name);
        struct stat status;
        /*  In /tmp, the name may be another user's link. */
        if (strcmp (entry->d_name, ".") != 0 && strcmp (entry->d_name, "..") != 0 &&
            lstat (dir, &status) == 0 && S_ISDIR (status.st_mode) && status.st_uid == geteuid () &&
            is_left_over (dir, host, &arena) && !keeps_outputs (dir, &arena))
            (void)tree_remove (dir, NULL);
        arena_reset (&arena);
    }
    if (folder)
        closedir (folder);
}

int ephemeral_make_dir (const char *parent, const char *name, nexus_error_t *error)
{
    char host[HOST_SIZE] = "";
    (void)gethostname (host, sizeof (host) - 1);
    if (file_make_dirs (parent, error))
        return -1;
    sweep (parent, host);
    arena_t arena = {.limit = 0};
    const char *dir = arena_printf (&arena, "%s/%s", parent, name);
    const int rc = mkdir (dir, 0700)
                       ? nexus_error_set (error, errno == EEXIST ? NEXUS_EXISTS : NEXUS_IO,
                                          "cannot create %.300s: %s. An ephemeral worker needs a "
                                          "new directory: choose another --name or --dir",
                                          dir, strerror (errno))
                       : file_write (arena_printf (&arena, "%s/" MARK, dir),
                                     arena_printf (&arena, "%s\n", host), strlen (host) + 1, error);
    arena_reset (&arena);
    return rc;
}

void ephemeral_remove_dir (const char *dir)
{
    arena_t arena = {.limit = 0};
    nexus_error_t error;
    const bool is_ephemeral = access (arena_printf (&arena, "%s/" MARK, dir), F_OK) == 0;
    if (is_ephemeral && keeps_outputs (dir, &arena))
        printable_print (stderr,
                         "nexus: warning: the masters lack some outputs, so these stay in "
                         "%s/tasks. Copy them before this machine goes\n",
                         dir);
    else if (is_ephemeral && tree_remove (dir, &error))
        printable_print (stderr, "nexus: warning: %s\n", error.text);
    arena_reset (&arena);
}

/*  ---- the time ------------------------------------------------------------------------------ */

/*  Returns when the Slurm job of this process ends, or 0. Slurm sets the variable since version 23.02. */
static int64_t find_allocation_end_s (void)
{
    static const char ask[] =
        "SLURM_TIME_FORMAT=%s timeout 20 squeue --noheader --format %e --jobs "
        "\"${SLURM_ARRAY_JOB_ID:-$SLURM_JOB_ID}${SLURM_ARRAY_TASK_ID:+_$SLURM_ARRAY_TASK_ID}\"";
    char answer[32] = "";
    const char *text = getenv ("SLURM_JOB_END_TIME");
    if (!text && getenv ("SLURM_JOB_ID")) {
        FILE *squeue = popen (ask, "re"); /* NOLINT(cert-env33-c): the command is constant */
        if (!squeue || !fgets (answer, sizeof (answer), squeue))
            (void)fputs ("nexus: warning: squeue does not say when this allocation ends. Name its "
                         "length with --lifetime\n",
                         stderr);
        if (squeue)
            (void)pclose (squeue);
    }
    return strtoll (text ? text : answer, NULL, 10);
}

int64_t ephemeral_margin_s (int64_t lifetime_s)
{
    const int64_t tenth_s = lifetime_s / 10, half_s = lifetime_s / 2;
    const int64_t margin_s = tenth_s < MARGIN_MIN_S   ? MARGIN_MIN_S
                             : tenth_s > MARGIN_MAX_S ? MARGIN_MAX_S
                                                      : tenth_s;
    return margin_s < half_s ? margin_s : half_s;
}

int64_t ephemeral_find_leaving_s (const options_t *options)
{
    const int64_t now_s = time (NULL), given_s = options_time_ms (options, "lifetime") / 1000;
    const int64_t end_s = given_s                         ? now_s + given_s
                          : ephemeral_is_wanted (options) ? find_allocation_end_s ()
                                                          : 0;
    return end_s > now_s ? end_s - ephemeral_margin_s (end_s - now_s) : 0;
}
