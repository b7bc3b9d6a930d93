/*  image_files - what a task needs to know about the files of its image */
#include "actors/executor/sandbox/image_files.h"

#include "actors/executor/sandbox/shown_files.h"
#include "storage/tree.h"

#include <dirent.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { OPENAT2 = 437, IN_ROOT = 0x10, NO_MAGIC_LINKS = 2 }; /* as in linux/openat2.h */
enum { NAMES_MAX = 4096 };

#define LIBCUDA "libcuda.so."

const char *const image_compat_words[IMAGE_COMPAT_WORDS] = {
    "/bin/sh", "-c",
    "if LD_LIBRARY_PATH=$0:$LD_LIBRARY_PATH python3 -ISc "
    "'import ctypes, sys; sys.exit(ctypes.CDLL(\"libcuda.so.1\").cuInit(0) != 0)' 2>/dev/null; "
    "then export LD_LIBRARY_PATH=\"$0:$LD_LIBRARY_PATH\"; "
    "echo \"[nexus: using the newer CUDA driver of the image, $0]\"; "
    "else echo \"[nexus: using the CUDA driver of the worker: python3 cannot start the newer one "
    "in $0]\"; fi; exec \"$@\""};

static int open_within (int root, const char *path, uint64_t flags)
{
    const uint64_t how[3] = {flags | O_CLOEXEC, 0, IN_ROOT | NO_MAGIC_LINKS};
    return (int)syscall (OPENAT2, root, path, how, sizeof (how));
}

static bool has (int root, const char *path)
{
    const int fd = open_within (root, path, O_PATH);
    return fd >= 0 && !close (fd);
}

/*  Returns the last name in a folder that matches, and for which FOLDER/NAME followed by below exists. */
static const char *find_name (int root, const char *folder, const char *pattern, const char *below,
                              arena_t *arena)
{
    const int fd = open_within (root, folder, O_RDONLY | O_DIRECTORY);
    DIR *names = fd < 0 ? NULL : fdopendir (fd);
    const char *found = NULL;
    const struct dirent *name;
    for (int i = 0; names && i < NAMES_MAX && (name = readdir (names)); i++)
        if (!fnmatch (pattern, name->d_name, FNM_PERIOD) &&
            (!found || strcmp (name->d_name, found) > 0) &&
            has (root, arena_printf (arena, "%s/%s%s", folder, name->d_name, below)))
            found = arena_strdup (arena, name->d_name);
    if (names)
        closedir (names);
    else if (fd >= 0)
        close (fd);
    return found;
}

/*  An image in which another user than root has installed packages is meant to run as that one. */
static const char *find_user_base (int root, arena_t *arena)
{
    const char *user = find_name (root, "/home", "*", "/.local/lib", arena);
    const char *const bases[] = {user ? arena_printf (arena, "/home/%s/.local", user) : NULL,
                                 "/root/.local"};
    for (size_t i = !user; i < sizeof (bases) / sizeof (*bases); i++)
        if (find_name (root, arena_printf (arena, "%s/lib", bases[i]), "python3*", "/site-packages",
                       arena))
            return bases[i];
    return NULL;
}

/*  Returns 580 for libcuda.so.580.82.07, and 0 for other files. */
static unsigned long find_branch (const char *name)
{
    return name && !fnmatch (LIBCUDA "*.*", name, 0) ? strtoul (name + strlen (LIBCUDA), NULL, 10)
                                                     : 0;
}

/*  NVIDIA's images have it in the first folder, and those of NGC in the second one. */
static const char *find_cuda_compat (int root, const view_t *view)
{
    static const char *const folders[] = {"/usr/local/cuda/compat",
                                          "/usr/local/cuda/compat/lib.real"};
    unsigned long own = 0;
    for (size_t i = 0; i < view->entries.count; i++) {
        const view_entry_t *entry = &view->entries.items[i];
        if (!strcmp (entry->path, IMAGE_DRIVER "/" LIBCUDA "1"))
            own = find_branch (strrchr (entry->source, '/') + 1);
    }
    for (size_t i = 0; own && i < sizeof (folders) / sizeof (*folders); i++)
        if (find_branch (find_name (root, folders[i], LIBCUDA "*.*", "", view->arena)) > own)
            return has (root, image_compat_words[0]) ? folders[i] : NULL;
    return NULL;
}

image_facts_t image_files_inspect (const char *image, const view_t *view)
{
    const int flags = O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC, entry = open (image, flags);
    const int root = entry < 0 ? -1 : openat (entry, "rootfs", flags);
    image_facts_t facts = {NULL};
    if (root >= 0) {
        facts = (image_facts_t){find_user_base (root, view->arena), find_cuda_compat (root, view),
                                has (root, "/etc/nccl.conf")};
        close (root);
    }
    if (entry >= 0)
        close (entry);
    return facts;
}

static int unlock_folder (void *self, const tree_entry_t *entry)
{
    const mode_t mode = entry->status->st_mode;
    (void)self;
    if (S_ISDIR (mode) && (mode & S_IRWXU) != S_IRWXU)
        fchmodat (entry->dir, entry->name, (mode & ALLPERMS) | S_IRWXU, 0);
    return 0;
}

void image_files_unlock (const char *rootfs)
{
    chmod (rootfs, 0755);
    tree_walk (rootfs, unlock_folder, NULL, NULL);
}
