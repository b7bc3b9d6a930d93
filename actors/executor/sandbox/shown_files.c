/*  shown_files - which files of its machine an isolated task needs */
#include "actors/executor/sandbox/shown_files.h"

#include "actors/executor/settings/settings.h"

#include <errno.h>
#include <limits.h>
#include <link.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <unistd.h>

#define COUNT(table) (sizeof (table) / sizeof (*(table)))

/*  It prints the two fields of python_places_t, and then a path in each line. */
static const char ask_python[] = "cd / && python3 -E -c 'import os, shutil, site, sys\n"
                                 "folder = os.path.dirname(sys.executable)\n"
                                 "base = site.USER_BASE if site.USER_SITE in sys.path else \"\"\n"
                                 "print(folder, base, sys.prefix, sys.base_prefix, folder, "
                                 "sys.executable, base and base + \"/bin\",\n"
                                 "      *sys.path, *map(shutil.which, (\"uv\", \"micromamba\")), "
                                 "sep=\"\\n\")' 2>/dev/null </dev/null";

/*  Returns true for a folder with the owner's own files, such as a prefix that is ~ or ~/.local. */
static bool is_personal (const view_t *view, const char *path)
{
    char real[PATH_MAX], home[PATH_MAX];
    const char *variable = getenv ("HOME");
    return !realpath (path, real) || !strcmp (real, "/") || !strcmp (real, "/tmp") ||
           (variable && realpath (variable, home) &&
            path_is_beneath (arena_printf (view->arena, "%s/.local/share", home), real));
}

static void add_needed (view_t *view, const char *path)
{
    if (!path || *path != '/' || is_personal (view, path))
        return;
    const view_entry_t *decided = view_find (view, path);
    if (!decided || decided->kind != VIEW_HIDDEN)
        view_add (view, decided ? VIEW_FOLDER : VIEW_READ, path); /* the former adds only links */
}

/*  Returns the folders in a variable such as PATH, and NULL after them. */
static const char **split (const view_t *view, const char *variable)
{
    char *rest = arena_strdup (view->arena, getenv (variable));
    const char **parts =
        arena_alloc (view->arena, ((rest ? strlen (rest) : 0) + 2) * sizeof (*parts));
    for (size_t i = 0; rest; i++)
        parts[i] = strsep (&rest, ":");
    return parts;
}

static const char *find_folder_of (const view_t *view, const char *program)
{
    const char **folder = split (view, "PATH");
    while (*folder && access (arena_printf (view->arena, "%s/%s", *folder, program), X_OK))
        folder++;
    return *folder;
}

int shown_files_add_shares (view_t *view, const record_strings_t *shares, nexus_error_t *error)
{
    char real[PATH_MAX];
    int rc = 0;
    for (size_t i = 0; i < shares->count; i++) {
        char *path = arena_strdup (view->arena, shares->items[i]), *colon = strrchr (path, ':');
        const bool writes = colon && !strcmp (colon, ":rw");
        if (writes || (colon && !strcmp (colon, ":ro")))
            *colon = 0;
        const view_entry_t *above = view_find (view, path);
        const char *fault = *path != '/'             ? "the path must begin with /"
                            : !realpath (path, real) ? strerror (errno)
                            : !strcmp (real, "/")    ? "name the folders in it"
                            : above && above->kind == VIEW_HIDDEN
                                ? "it is in a folder of a node, or in tasks.hide"
                                : NULL;
        if (fault)
            rc = nexus_error_set (error, NEXUS_INVALID,
                                  "tasks.share (--share): cannot share %s: %s", path, fault);
        else
            view_add (view, writes ? VIEW_WRITE : VIEW_READ, path);
    }
    for (size_t i = 0; i < view->entries.count; i++)
        view->entries.items[i].is_shared = view->entries.items[i].kind != VIEW_HIDDEN;
    return rc;
}

/*  ---- the system and Nexus --------------------------------------------------------------- */

static void add_at (view_t *view, const char *folder, const char *name, const char *place)
{
    char real[PATH_MAX];
    const char *path = arena_printf (view->arena, "%s/%s", folder ? folder : "", name);
    if (folder && !place)
        add_needed (view, path);
    else if (folder && realpath (path, real))
        view_put (view, VIEW_READ, arena_strdup (view->arena, real),
                  arena_printf (view->arena, "%s%s", place, strrchr (path, '/')));
}

static int add_library (struct dl_phdr_info *library, size_t size, void *argument)
{
    view_t *view = argument;
    (void)size;
    if (*library->dlpi_name != '/')
        return 0;
    add_at (view, "", library->dlpi_name + 1, view->is_image ? IMAGE_HOST : NULL);
    if (view->is_image && library->dlpi_addr == getauxval (AT_BASE))
        view_put (view, VIEW_LINK, strrchr (library->dlpi_name, '/') + 1, IMAGE_HOST "/ld.so");
    return 0;
}

static void add_nexus (view_t *view, const installation_t *nexus)
{
    static const char *const libraries[] = {"libnexus.so.0", "libnexus-cuda.so"};
    static const char *const folders[] = {"../lib64", "../lib/x86_64-linux-gnu",
                                          "../lib/aarch64-linux-gnu", "../lib", "."};
    const char *place = view->is_image ? IMAGE_NEXUS : NULL;
    if (!place) {
        add_needed (view, nexus->program_dir);
        add_needed (view, nexus->python);
    }
    add_at (view, nexus->program_dir, "nexus", place);
    add_at (view, nexus->python, "nexus", place ? IMAGE_NEXUS "/python" : NULL);
    add_at (view, nexus->python, "loomos_sdk", place ? IMAGE_NEXUS "/python" : NULL);
    for (size_t i = 0; i < COUNT (folders); i++)
        for (size_t k = 0; k < COUNT (libraries); k++)
            add_at (view, nexus->program_dir,
                    arena_printf (view->arena, "%s/%s", folders[i], libraries[k]), place);
    dl_iterate_phdr (add_library, view);
}

void shown_files_add_system (view_t *view, const installation_t *nexus)
{
    /* clang-format off */
    static const char *const system[] = {
        "/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/etc", "/opt", "/nix/store",
        "/etc/resolv.conf", "/var/lib/ca-certificates", "/var/run/nscd", "/var/lib/sss/pipes"};
    /* clang-format on */
    add_needed (view, "/sys");
    if (view->is_image)
        view_add_matches (view, VIEW_READ, "/etc/{resolv.conf,hosts}", "/etc");
    else {
        for (size_t i = 0; i < COUNT (system); i++)
            if (!view_find (view, system[i]))
                view_add (view, VIEW_READ, system[i]);
            else
                add_needed (view, system[i]);
        for (const char **folder = split (view, "LD_LIBRARY_PATH"); *folder; folder++)
            add_needed (view, *folder);
    }
    const settings_t settings = settings_read (view, view->arena);
    for (size_t i = 0; i < settings.count; i++)
        if (settings.items[i].kind == SETTING_FILE)
            add_needed (view, settings.items[i].value);
    add_nexus (view, nexus);
}

/*  ---- programs --------------------------------------------------------------------------- */

python_places_t shown_files_add_python (view_t *view, log_t *log)
{
    char line[PATH_MAX];
    const char *first[2] = {NULL}, *found = find_folder_of (view, "python3");
    FILE *answer = popen (ask_python, "re"); /* NOLINT(cert-env33-c): the command is a constant */
    for (size_t i = 0; answer && fgets (line, sizeof (line), answer); i++) {
        line[strcspn (line, "\n")] = 0;
        if (i >= COUNT (first))
            add_needed (view, line);
        else if (*line)
            first[i] = arena_strdup (view->arena, line);
    }
    if (answer)
        pclose (answer);
    if (found && !first[0])
        log_warning (log,
                     "python3 on the PATH gives no answer, so isolated jobs may get another Python "
                     "or none: make `cd / && python3 -E -c pass` work, and restart the worker",
                     LOG_TEXT ("folder", found));
    return (python_places_t){found && !view_shows (view, found) ? first[0] : NULL, first[1]};
}

/*  One of conda has its libraries and settings beside its folder. */
bool shown_files_add_program (view_t *view, const char *name)
{
    const char *folder = find_folder_of (view, name);
    if (folder && !access (arena_printf (view->arena, "%s/../conda-meta", folder), F_OK))
        add_at (view, folder, "..", NULL);
    add_at (view, folder, name, NULL);
    return folder;
}

/*  ---- devices ---------------------------------------------------------------------------- */

/*  These must have the version of the kernel's module, so no image can bring them. */
static void add_driver (view_t *view)
{
#define DRIVER "/lib{cuda,cudadebugger,nvidia-*,nvcuvid,dxcore}.so*"
    view_add_matches (view, VIEW_READ, "/usr/{lib,lib64,lib/*-linux-gnu,lib/wsl/lib}" DRIVER,
                      IMAGE_DRIVER);
    for (const char **folder = split (view, "LD_LIBRARY_PATH"); *folder; folder++)
        if (!strstr (*folder, "/stubs"))
            view_add_matches (view, VIEW_READ, arena_printf (view->arena, "%s" DRIVER, *folder),
                              IMAGE_DRIVER);
    add_at (view, find_folder_of (view, "nvidia-smi"), "nvidia-smi", IMAGE_DRIVER);
    add_needed (view, "/usr/lib/wsl/drivers");
}

void shown_files_add_devices (view_t *view, const record_strings_t *gpus)
{
    static const char *const links[][2] = {{"/proc/self/fd", "/dev/fd"},
                                           {"fd/0", "/dev/stdin"},
                                           {"fd/1", "/dev/stdout"},
                                           {"fd/2", "/dev/stderr"},
                                           {"pts/ptmx", "/dev/ptmx"}};
    for (size_t i = 0; i < COUNT (links); i++)
        view_put (view, VIEW_LINK, links[i][0], links[i][1]);
    view_add_matches (view, VIEW_WRITE, "/dev/{null,zero,full,random,urandom,tty,infiniband}",
                      NULL);
    if (gpus && !gpus->count)
        return;
    view_add_matches (view, VIEW_WRITE, "/dev/{nvidiactl,nvidia-*,gdrdrv,dxg}", NULL);
    view_add_matches (view, VIEW_READ, "/var/run/nvidia-{persistenced,fabricmanager}", NULL);
    for (size_t i = 0; gpus && i < gpus->count; i++)
        view_add (view, VIEW_WRITE, gpus->items[i]);
    if (!gpus)
        view_add_matches (view, VIEW_WRITE, "/dev/{nvidia[0-9]*,kfd,dri/renderD*}", NULL);
    if (view->is_image)
        add_driver (view);
}
