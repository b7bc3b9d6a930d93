/*  backup - nexus backup: saves the whole ledger to a file */
#include "actors/snapshots/snapshot_files.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "runtime/durable_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sysexits.h>
#include <sys/stat.h>
#include <unistd.h>

/*  If the master that has the backup becomes unreachable, another backup is created. */
enum { ATTEMPTS = 5, WAIT_MS = 330000 };

static const option_t backup_options[] = {
    {"check", 0, .doc = "Check the existing backup FILE instead of making one."},
    {"force", 'f', .doc = "Replace FILE if it exists."},
    {"stale", 0, .doc = "Save what a single master knows. For a cluster without a majority."},
    CLUSTER_OPTIONS,
    {0},
};

static void describe (const char *file, const snapshot_info_t *info)
{
    printf ("%s: complete backup of %s, up to log index %" PRIu64 " of term %" PRIu64 "\n", file,
            figure_bytes (info->size).text, info->index, info->term);
}

/*  Downloads the backup in chunks. Returns 1 if the master no longer has it. */
static int download (client_t *client, const backup_t *backup, int fd, const char *file,
                     nexus_error_t *error)
{
    char path[200];
    for (uint64_t offset = 0; offset < backup->size;) {
        client_response_t response;
        snprintf (path, sizeof (path), "/api/v1/backups/%s?offset=%" PRIu64, backup->id, offset);
        if (client_send (client, &(client_request_t){.path = path}, &response, error))
            return error->code == NEXUS_NOT_FOUND ? 1 : -1;
        size_t size = response.body.size;
        errno = 0;
        bool good = size && pwrite (fd, response.body.data, size, (off_t)offset) == (ssize_t)size;
        int reason = errno ? errno : ENOSPC;
        client_response_free (&response);
        if (!size)
            return nexus_error_set (error, NEXUS_CORRUPT,
                                    "the backup ends at byte %" PRIu64 " of %" PRIu64, offset,
                                    backup->size);
        if (!good)
            return nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", file,
                                    strerror (reason));
        offset += size;
    }
    return 0;
}

/*  Saves a backup in FILE.part and checks it. */
static int save_part (client_t *client, bool stale, const char *part, snapshot_info_t *info,
                      nexus_error_t *error)
{
    int fd = open (part, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0)
        return nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", part, strerror (errno));
    arena_t arena;
    arena_init (&arena, 1 << 20, NULL, 0);
    int rc = 1;
    for (int i = 0; i < ATTEMPTS && rc > 0; i++) {
        backup_t backup;
        arena_reset (&arena);
        rc = client_fetch (client, stale ? "/api/v1/backups?stale=true" : "/api/v1/backups", "{}",
                           &backup_record, &arena, &backup, error);
        if (rc == 0 && ftruncate (fd, 0) != 0)
            rc = nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", part, strerror (errno));
        if (rc == 0)
            rc = download (client, &backup, fd, part, error);
        if (rc == 0 && fsync (fd) != 0)
            rc = nexus_error_set (error, NEXUS_IO, "cannot flush %s: %s", part, strerror (errno));
        if (rc == 0)
            rc = snapshot_files_describe (part, true, info, error);
        if (rc == 0 && (info->index != backup.index ||
                        memcmp (&info->hash, &backup.hash, sizeof (info->hash)) != 0))
            rc = nexus_error_set (
                error, NEXUS_CORRUPT,
                "the downloaded backup does not match the one on the master; try again");
    }
    arena_reset (&arena);
    close (fd);
    return rc ? -1 : 0;
}

static int back_up (client_t *client, bool stale, const char *file, nexus_error_t *error)
{
    char part[4096];
    snapshot_info_t info;
    if (snprintf (part, sizeof (part), "%s.part", file) >= (int)sizeof (part))
        return nexus_error_set (error, NEXUS_INVALID, "the name of the file is too long");
    int rc = save_part (client, stale, part, &info, error);
    if (rc == 0 && rename (part, file) != 0)
        rc = nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", file, strerror (errno));
    if (rc) {
        unlink (part);
        return -1;
    }
    describe (file, &info);
    if (file_flush_directory (file))
        return nexus_error_set (error, NEXUS_IO, "cannot flush the directory of %s: %s", file,
                                strerror (errno));
    return 0;
}

static int check_only (const char *file)
{
    nexus_error_t error = {NEXUS_OK, ""};
    snapshot_info_t info;
    if (snapshot_files_describe (file, true, &info, &error) ||
        snapshot_files_check_ledger (file, &error))
        return command_fail_input (&error);
    describe (file, &info);
    return 0;
}

static int run_backup (options_t *options)
{
    const char *file = options_argument (options, 0);
    nexus_error_t error;
    if (options_flag (options, "check"))
        return check_only (file);
    struct stat status;
    bool there = stat (file, &status) == 0;
    if (there && !S_ISREG (status.st_mode)) {
        nexus_error_set (&error, NEXUS_INVALID, "%s is not a regular file; choose another name",
                         file);
        return command_fail (&error);
    }
    if (there && !options_flag (options, "force")) {
        nexus_error_set (&error, NEXUS_EXISTS,
                         "%s exists already; choose another name, or use --force", file);
        return command_fail (&error);
    }
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    client_set_wait (client, WAIT_MS);
    int rc =
        back_up (client, options_flag (options, "stale"), file, &error) ? command_fail (&error) : 0;
    client_destroy (&client);
    return rc;
}

const command_t command_backup = {
    .name = "backup",
    .arguments = "FILE",
    .summary = "Save the cluster's state in a file",
    .details =
        "A backup has all jobs, workers, tokens and the key-value store. The cluster keeps "
        "running. FILE is written only after the backup is complete and checked. The token "
        "must have the role admin.\n\n"
        "nexus restore creates masters from a backup. Also keep root.key (after a rotation: "
        "roots.key) and each master's node.key: a backup has no private keys, and its secrets "
        "are encrypted.",
    .example = "nexus backup cluster.backup",
    .options = backup_options,
    .run = run_backup,
};
