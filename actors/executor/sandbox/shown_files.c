/*  shown_files - which files of its machine an isolated task needs */
#include "actors/executor/sandbox/shown_files.h"

#include "actors/executor/resources/kernel_file.h"
#include "actors/executor/settings/settings.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <limits.h>
#include <link.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <unistd.h>

#define COUNT(table) (sizeof (table) / sizeof (*(table)))
#define NCCL_CONF    "/etc/nccl.conf"

static const char python_files_py[] = {
#include "python_files.inc"
    0};

/*  Returns true for a folder with the owner's own files, such as a prefix that is ~ or ~/.local. */
static bool is_personal (const view_t *view, const char *path)
{
    char real[PATH_MAX], home[PATH_MAX];
    const char *variable = getenv ("HOME");
    return !realpath (path, real) || !strcmp (real, "/") || !strcmp (real, "/tmp") ||
           (variable && realpath (variable, home) &&
            path_is_beneath (arena_printf (view->arena, "%s/.local/share", home), real));
}

static void add_as (view_t *view, view_kind_t kind, const char *path)
{
    if (!path || *path != '/' || is_personal (view, path))
        return;
    const view_entry_t *decided = view_find (view, path);
    if (!decided || decided->kind != VIEW_HIDDEN)
        view_add (view, decided ? VIEW_FOLDER : kind, path); /* the former adds only links */
}

static void add_needed (view_t *view, const char *path)
{
    add_as (view, VIEW_READ, path);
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
    view->why = VIEW_FOR_SHARE;
    for (size_t i = 0; i < shares->count; i++) {
        char *path = path_expand_home (shares->items[i], view->arena), *colon = strrchr (path, ':');
        const bool writes = colon && !strcmp (colon, ":rw");
        if (writes || (colon && !strcmp (colon, ":ro")))
            *colon = 0;
        const view_entry_t *above = view_find (view, path);
        const char *fault = *path != '/'             ? "the path must begin with / or ~/"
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
    view->why = VIEW_FOR_NEXUS;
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

/*  The systems of clouds name their topology in such a file. */
static void add_files_of_nccl (view_t *view, const char *conf)
{
    static const char *const keys[] = {"NCCL_TOPO_FILE=", "NCCL_GRAPH_FILE="};
    char text[KERNEL_FILE_MAX];
    for (size_t i = 0; conf && i < COUNT (keys) && kernel_file_read (AT_FDCWD, conf, text); i++) {
        const char *path = kernel_file_find (text, keys[i]);
        if (path)
            add_needed (view, arena_strndup (view->arena, path, strcspn (path, "\r\n")));
    }
}

void shown_files_add_nccl_conf (view_t *view)
{
    view_add_matches (view, VIEW_READ, NCCL_CONF, "/etc");
}

void shown_files_add_resolver_folder (view_t *view)
{
    char real[PATH_MAX];
    view->why = VIEW_FOR_SYSTEM;
    if (!realpath ("/etc/resolv.conf", real))
        return;
    *strrchr (real, '/') = 0;
    if (path_is_beneath (real, "/run"))
        add_needed (view, real);
}

void shown_files_use_resolver (view_t *view, const char *copy)
{
    char real[PATH_MAX];
    if (!realpath ("/etc/resolv.conf", real))
        return;
    if (!view->is_image) /* the link may have changed since the worker's start */
        add_needed (view, "/etc/resolv.conf");
    for (size_t i = 0; i < view->entries.count; i++)
        if (view->entries.items[i].kind == VIEW_READ &&
            !strcmp (view->entries.items[i].source, real))
            view->entries.items[i].source = copy;
}

void shown_files_add_system (view_t *view, const installation_t *nexus)
{
    /* clang-format off */
    static const char *const system[] = {
        "/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/etc", "/opt", "/nix/store",
        "/etc/resolv.conf", "/var/lib/ca-certificates", "/var/run/nscd", "/var/lib/sss/pipes"};
    /* clang-format on */
    view->why = VIEW_FOR_SYSTEM;
    add_needed (view, "/sys");
    if (view->is_image)
        view_add_matches (view, VIEW_READ, "/etc/{resolv.conf,hosts}", "/etc");
    else {
        for (size_t i = 0; i < COUNT (system); i++)
            if (!view_find (view, system[i]))
                view_add (view, VIEW_READ, system[i]);
            else
                add_needed (view, system[i]);
    }
    view->why = VIEW_FOR_SETTING;
    for (const char **folder = split (view, "LD_LIBRARY_PATH"); !view->is_image && *folder; folder++)
        add_needed (view, *folder);
    const settings_t settings = settings_read (view, view->arena);
    for (size_t i = 0; i < settings.count; i++)
        if (settings.items[i].kind == SETTING_FILE)
            add_needed (view, settings.items[i].value);
    add_files_of_nccl (view, NCCL_CONF);
    add_files_of_nccl (view, getenv ("NCCL_CONF_FILE"));
    add_needed (view, "/var/run/nvidia-topologyd/virtualTopology.xml"); /* NCCL's default */
    add_nexus (view, nexus);
}

/*  ---- programs --------------------------------------------------------------------------- */

python_places_t shown_files_add_python (view_t *view, log_t *log)
{
    char line[PATH_MAX];
    python_places_t places = {NULL};
    const char *found = find_folder_of (view, "python3");
    const char *command = arena_printf (
        view->arena, "cd / && python3 -E - 2>/dev/null <<'END'\n%sEND\n", python_files_py);
    FILE *answer = popen (command, "re"); /* NOLINT(cert-env33-c): the command is a constant */
    view->why = VIEW_FOR_PYTHON;
    while (answer && fgets (line, sizeof (line), answer)) {
        char *path = line;
        line[strcspn (line, "\n")] = 0;
        const char *word = strsep (&path, " ");
        if (!strcmp (word, "path"))
            places.path = arena_strdup (view->arena, path);
        else if (!strcmp (word, "user_base"))
            places.user_base = arena_strdup (view->arena, path);
        else if (!strcmp (word, "read") || !strcmp (word, "list"))
            add_as (view, *word == 'r' ? VIEW_READ : VIEW_LISTED, path);
    }
    if (answer)
        pclose (answer);
    if (found && !places.path)
        log_warning (log,
                     "python3 on the PATH gives no answer, so isolated jobs may get another Python "
                     "or none: make `cd / && python3 -E -c pass` work, and restart the worker",
                     LOG_TEXT ("folder", found));
    return (python_places_t){found && !view_shows (view, found) ? places.path : NULL,
                             places.user_base};
}

/*  One of conda has its libraries and settings beside its folder. */
bool shown_files_add_program (view_t *view, const char *name)
{
    const char *folder = find_folder_of (view, name);
    view->why = VIEW_FOR_IMAGES;
    if (folder && !access (arena_printf (view->arena, "%s/../conda-meta", folder), F_OK))
        add_at (view, folder, "..", NULL);
    add_at (view, folder, name, NULL);
    return folder;
}

/*  ---- devices ---------------------------------------------------------------------------- */

/*  These must have the version of the kernel's module, so no image can bring them. */
static void add_driver (view_t *view)
{
#define DRIVER "/lib{cuda,cudadebugger,nvidia-*,nvcuvid,nvoptix,*GL*_nvidia,dxcore}.so*"
    /*  Through these, EGL, Vulkan, OpenCL and OptiX find the driver. */
    static const char *const lists[] = {"/usr/share/glvnd/egl_vendor.d", "/usr/share/vulkan/icd.d",
                                        "/etc/vulkan/icd.d", "/etc/OpenCL/vendors",
                                        "/usr/share/nvidia"};
    for (size_t i = 0; i < COUNT (lists); i++)
        view_add_matches (view, VIEW_READ,
                          arena_printf (view->arena, "%s/{*nvidia*.{json,icd},nvoptix.bin}", lists[i]),
                          lists[i]);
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

bool shown_files_hide_gpus (view_t *view, const record_strings_t *gpus)
{
    glob_t found = {0};
    const size_t before = view->entries.count;
    if (glob ("/dev/nvidia[0-9]*", 0, NULL, &found))
        return false;
    for (char **path = found.gl_pathv; *path; path++) {
        if (!record_strings_has (gpus, *path))
            view_add (view, VIEW_HIDDEN, *path);
    }
    globfree (&found);
    return view->entries.count > before;
}
