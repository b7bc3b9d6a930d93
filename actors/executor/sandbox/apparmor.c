/*  apparmor - the remedy where a program needs a profile of AppArmor for user namespaces, as on Ubuntu 24.04 */
#include "actors/executor/sandbox/apparmor.h"

#include "actors/executor/resources/kernel_file.h"
#include "runtime/buffer.h"
#include "runtime/durable_file.h"

#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { REMEDY_MAX = 200 }; /* as protection.no_images */

#define REMEDY                                                                                     \
    "AppArmor forbids user namespaces: run `sudo cp %s/nexus-%u /etc/apparmor.d && sudo "          \
    "systemctl reload apparmor` there, and restart the worker"

/*  A process that has a profile, as in a container, is called "NAME (MODE)". */
static bool lacks_profile (void)
{
    char text[KERNEL_FILE_MAX];
    kernel_file_read (AT_FDCWD, "/proc/sys/kernel/apparmor_restrict_unprivileged_userns", text);
    if (*text != '1' || !geteuid ())
        return false;
    kernel_file_read (AT_FDCWD, "/proc/self/attr/apparmor/current", text);
    return !strchr (text, '(');
}

/*  The printed line puts each release into a folder of its own, beside the link "current". */
static void append_program (char *path, arena_t *arena, buffer_t *out)
{
    const char *name = strrchr (path, '/');
    char *folder = memrchr (path, '/', (size_t)(name - path));
    const bool has_releases =
        folder &&
        !access (arena_printf (arena, "%.*s/current%s", (int)(folder - path), path, name), X_OK);
    for (const char *at = path; *at && !(has_releases && at == folder); at++)
        buffer_printf (out, "%s%c", strchr ("\"\\*?[]{}^", *at) ? "\\" : "", *at);
    if (has_releases)
        buffer_printf (out, "/*%s", name);
}

const char *apparmor_find_remedy (const char *dir, arena_t *arena)
{
    char program[PATH_MAX];
    if (!lacks_profile () || !realpath ("/proc/self/exe", program))
        return NULL;
    buffer_t text = {0};
    buffer_printf (&text, "abi <abi/4.0>,\n\nprofile nexus-%u \"", geteuid ());
    append_program (program, arena, &text);
    buffer_printf (&text, "\" flags=(unconfined) {\n  userns,\n}\n");
    file_replace (arena_printf (arena, "%s/nexus-%u", dir, geteuid ()), text.data, text.size,
                  0644, NULL);
    buffer_free (&text);
    const char *remedy = arena_printf (arena, REMEDY, dir, geteuid ());
    return strlen (remedy) <= REMEDY_MAX && !strpbrk (dir, " \t\n!\"#$&'()*;<>?[\\`{|")
               ? remedy
               : arena_printf (arena, REMEDY, "WORKER_DIR", geteuid ());
}
