/*  launcher - the nexus command of a wheel: replaces itself by the program in the Python package

    pip copies this program into the bin folder of an environment. It needs only the C library, so it can
    name the libraries that the system lacks. A Python script in its place would start more slowly, and
    would pass on changed signal handlers and a changed locale. cmake/wheel.cmake has the layout. */
#include <dlfcn.h>
#include <errno.h>
#include <glob.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

/*  Returns a new text. The process ends or is replaced soon, so nothing is freed. */
__attribute__ ((format (printf, 1, 2))) static char *make_text (const char *format, ...)
{
    char *text;
    va_list arguments;
    va_start (arguments, format);
    int size = vasprintf (&text, format, arguments);
    va_end (arguments);
    if (size < 0) {
        fputs ("nexus: out of memory\n", stderr);
        _exit (EX_OSERR);
    }
    return text;
}

static bool has_file (const char *folder, const char *name)
{
    return access (make_text ("%s/%s", folder, name), F_OK) == 0;
}

/*  Returns the folder nexus/lib, or NULL. Several versions of Python share ~/.local/bin; the last
    installation has written this program. */
static const char *find_package (const char *bin)
{
    char escaped[2 * PATH_MAX], *at = escaped;
    for (const char *c = bin; *c; *at++ = *c++)
        if (strchr ("\\*?[{},", *c))
            *at++ = '\\';
    *at = 0;
    /*  A prefix or an environment; pip install --home; pip install --target. */
    const char *pattern =
        make_text ("%s/../{lib{,64}/py*/*-packages,lib{,64}/python,.}/nexus/lib/nexus", escaped);
    glob_t found;
    if (glob (pattern, GLOB_BRACE, NULL, &found))
        return NULL;
    char *newest = NULL;
    time_t installed = 0;
    for (size_t i = 0; i < found.gl_pathc; i++) {
        struct stat status;
        if (stat (found.gl_pathv[i], &status) == 0 && (!newest || status.st_ctime > installed)) {
            newest = found.gl_pathv[i];
            installed = status.st_ctime;
        }
    }
    return newest ? make_text ("%.*s", (int)(strrchr (newest, '/') - newest), newest) : NULL;
}

/*  Prints the libraries that are missing, and returns -1 if there are any. To load one takes
    milliseconds, so that is tried only if it is not where the build found it. */
static int check_libraries (const char *package)
{
    char name[100], debian[100], path[1000];
    const char *names = "", *packages = "";
    FILE *file = fopen (make_text ("%s/libraries.txt", package), "re");
    if (!file)
        return 0;
    while (fscanf (file, "%99s %99s %999s", name, debian, path) == 3)
        if (access (path, R_OK) && !dlopen (name, RTLD_LAZY)) {
            names = make_text ("%s %s", names, name);
            packages = make_text ("%s %s", packages, debian);
        }
    fclose (file);
    if (!*names)
        return 0;
    fprintf (stderr,
             "nexus: these libraries are missing:%s\n"
             "On Debian and Ubuntu, install them: sudo apt-get install%s\n",
             names, packages);
    return -1;
}

/*  Lets ranks and plugins use the Python of this environment, also if it is not activated. An
    environment of pipx or uv tool holds only Nexus, so there they keep the Python of the user. */
static void add_to_path (const char *bin)
{
    const char *path = getenv ("PATH");
    path = path && *path ? path : "/usr/local/bin:/usr/bin:/bin";
    if (has_file (bin, "python3") && !has_file (bin, "../pipx_metadata.json") &&
        !has_file (bin, "../uv-receipt.toml") &&
        !strstr (make_text (":%s:", path), make_text (":%s:", bin)))
        (void)setenv ("PATH", make_text ("%s:%s", bin, path), 1);
}

int main (int argc, char **argv)
{
    (void)argc;
    char bin[PATH_MAX];
    if (!realpath ("/proc/self/exe", bin)) {
        fprintf (stderr, "nexus: cannot read /proc/self/exe: %s; mount /proc\n", strerror (errno));
        _exit (EX_OSFILE);
    }
    *strrchr (bin, '/') = 0;
    const char *package = find_package (bin);
    if (!package) {
        fprintf (stderr,
                 "nexus: the Python package nexus is not installed beside %s: install it again "
                 "with pip. To have the command in another folder, make a link, not a copy\n",
                 bin);
        _exit (EX_OSFILE);
    }
    if (check_libraries (package))
        _exit (EX_OSFILE);
    add_to_path (bin);
    const char *program = make_text ("%s/nexus", package);
    execv (program, argv);
    fprintf (stderr, "nexus: cannot run %s: %s\n", program, strerror (errno));
    _exit (EX_OSFILE);
}
