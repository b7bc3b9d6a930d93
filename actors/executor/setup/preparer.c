/*  preparer - gives a rank its environment: the job's requirements, then its setup command */
#include "actors/executor/setup/preparer.h"

#include "actors/executor/resources/kernel_file.h"
#include "actors/executor/setup/cache.h"
#include "actors/executor/setup/console.h"
#include "actors/executor/setup/copy.h"
#include "actors/executor/setup/job_python.h"
#include "actors/executor/setup/manifest.h"
#include "actors/executor/setup/report.h"
#include "actors/executor/shorten.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/protocol/rules/job_script.h"
#include "actors/protocol/rules/preparation.h"
#include "storage/chunk_name.h"
#include "storage/file_error.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/file.h>
#include <sysexits.h>
#include <unistd.h>

static const char virtual_env_py[] = {
#include "virtual_env.inc"
    0};

/*  The places in the command line. The words of the setup command come last. */
enum {
    ARG_CACHE = 2,
    ARG_JOB,          /* with the time of submission, because IDs may be used again */
    ARG_KEPT_AFTER,   /* files that are newer were written by the rank; seconds since 1970 */
    ARG_PROGRAM,      /* the first word of the job's command */
    ARG_HOME,         /* of the job, if it is isolated; or empty */
    ARG_IMAGE,        /* its digest; or empty */
    ARG_WORKDIR,      /* or empty */
    ARG_REQUIREMENTS, /* or empty */
    ARG_VARIABLES,    /* a digest of the job's env */
    ARG_SECRETS,      /* their names, with spaces between */
    ARG_SETUP
};

enum { PYTHON_ARGUMENTS = 5, PYTHON_LACKS_PACKAGES = 10, PYTHON_CANNOT_START, PYTHON_DIFFERS };

#define NO_REQUIREMENTS "/dev/null"
#define WISHES_VARIABLE "NEXUS_SETUP_WISHES"
#define SCRIPT_VARIABLE "NEXUS_SETUP_SCRIPT"
#define SETUP_FAILED    "its setup command"

typedef struct {
    char **argv;
    record_strings_t setup;
    char cache[PATH_MAX], dir[PATH_MAX]; /* real paths; dir is the current directory */
    job_python_t python;
    const char *wishes; /* see virtual_env/__main__.py */
    char *script;       /* or NULL */
    const char *requirements; /* NULL: no virtual environment; NO_REQUIREMENTS: an empty one */
    uint64_t key;
    const char *entry; /* its path */
    int entry_fd;
    char changed[PATH_MAX];  /* why an entry with this key does not suit */
    console_header_t result; /* status 0: no failure so far */
    arena_t arena;
    inputs_t inputs;
    console_t console;
} preparer_t;

static uint64_t digest (const void *data, size_t size)
{
    uint64_t number;
    record_key_t name = chunk_name (data, size);
    memcpy (&number, name.bytes, sizeof (number));
    return number;
}

char **preparer_make_arguments (const task_order_t *order, const char *cache, const char *home,
                                arena_t *arena)
{
    const job_spec_t *spec = &order->spec;
    const char *secrets = "";
    uint64_t variables = 0; /* a sum, because their order means nothing */
    for (size_t i = 0; i < spec->env.count; i++) {
        const char *name = spec->env.items[i].key;
        if (job_array_is_variable (spec, name) || !strcmp (name, "NEXUS_REHEARSAL"))
            continue; /* one set-up serves all members of an array, and all jobs of a rehearsal */
        const char *pair =
            arena_printf (arena, "%s=%s", spec->env.items[i].key, spec->env.items[i].value);
        variables += pair ? digest (pair, strlen (pair)) : 0;
    }
    for (size_t i = 0; secrets && i < spec->secrets.count; i++)
        secrets = arena_printf (arena, "%s%s%s", secrets, i ? " " : "", spec->secrets.items[i]);
    const char *fixed[ARG_SETUP] = {
        "nexus",
        PREPARER_ARGUMENT,
        [ARG_CACHE] = cache,
        [ARG_JOB] = arena_printf (arena, "%s.%" PRId64, order->job_id, order->submitted_ms),
        [ARG_KEPT_AFTER] = arena_printf (arena, "%" PRId64,
                                         order->attempt ? order->submitted_ms / 1000 : INT64_MAX),
        [ARG_PROGRAM] = spec->command.items[0],
        [ARG_HOME] = home,
        [ARG_IMAGE] = job_has_image (spec) ? order->image_digest : "",
        [ARG_WORKDIR] = spec->workdir ? spec->workdir : "",
        [ARG_REQUIREMENTS] = spec->requirements ? spec->requirements : "",
        [ARG_VARIABLES] = arena_printf (arena, "%016" PRIx64, variables),
        [ARG_SECRETS] = secrets};
    char **argv = arena_alloc (arena, (ARG_SETUP + spec->setup.count + 1) * sizeof (char *));
    for (size_t i = 0; argv && i < ARG_SETUP + spec->setup.count; i++)
        argv[i] = arena_strdup (arena, i < ARG_SETUP ? fixed[i] : spec->setup.items[i - ARG_SETUP]);
    return argv;
}

const char *preparer_make_wishes (const job_spec_t *spec, arena_t *arena)
{
    return arena_printf (arena, WISHES_VARIABLE "=%s%s", spec->aggregation.shards ? " nexus" : "",
                         spec->resources.gpus ? " gpus" : "");
}

const char *preparer_name_script (const job_spec_t *spec, arena_t *arena)
{
    const char *script = job_script_find (spec);
    return arena_printf (arena, SCRIPT_VARIABLE "=%s", script ? script : "");
}

/*  ---- failures ------------------------------------------------------------------------------- */

__attribute__ ((format (printf, 3, 4))) static int fail (preparer_t *self, int status,
                                                         const char *format, ...)
{
    char text[1200];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (text, sizeof (text), format, arguments);
    va_end (arguments);
    shorten_text (text, self->result.failure, sizeof (self->result.failure));
    snprintf (self->result.job, sizeof (self->result.job), "%s", self->argv[ARG_JOB]);
    self->result.status = status;
    return -1;
}

static int fail_with (preparer_t *self, const nexus_error_t *error)
{
    console_say (&self->console, "%s", error->text);
    return fail (self, PREPARER_WORKER_LACKS, "%s", error->text);
}

static int fail_disk (preparer_t *self, const char *path)
{
    nexus_error_t error;
    file_error (path, "keep the environment of the job", errno, &error);
    return fail_with (self, &error);
}

/*  Returns the mask for the secrets in this process's environment, or NULL if there are none. */
static mask_t *make_mask (preparer_t *self)
{
    char *names = arena_strdup (&self->arena, self->argv[ARG_SECRETS]);
    buffer_t secrets = {0};
    for (const char *name; (name = strsep (&names, " "));)
        if (getenv (name))
            buffer_printf (&secrets, "%s=%s%c", name, getenv (name), 0);
    mask_t *mask = mask_new (&(record_bytes_t){secrets.data, secrets.size});
    buffer_free (&secrets);
    return mask;
}

static int fail_command (preparer_t *self, int status, const char *what)
{
    char lines[sizeof (self->result.failure)];
    if (strstr (self->console.tail, strerror (ENOSPC)))
        status = PREPARER_WORKER_LACKS;
    console_last_lines (&self->console, lines, sizeof (lines) - strlen (what) - 2);
    console_say (&self->console, "%s", what);
    return fail (self, status, "%s%s%s", what, *lines ? ": " : "", lines);
}

/*  ---- commands ------------------------------------------------------------------------------- */

static char *in_entry (preparer_t *self, const char *name)
{
    return arena_printf (&self->arena, "%s/%s", self->entry, name);
}

/*  virtual_env/progress.py writes the file. */
static void show_progress (void *argument)
{
    preparer_t *self = argument;
    char text[KERNEL_FILE_MAX];
    kernel_file_read (self->entry_fd, "phase", text);
    if (*text && strcmp (text, self->console.phase) != 0)
        console_set_phase (&self->console, "%s", text);
}

/*  Runs virtual_env/. Its arguments end with the first NULL. */
static int call_python (preparer_t *self, const char *python, const char *dir,
                        const char *const arguments[PYTHON_ARGUMENTS])
{
    const char *start[] = {python, "-Iu", "-"};
    char *words[3 + PYTHON_ARGUMENTS + 1] = {NULL};
    for (size_t i = 0; i < 3 + PYTHON_ARGUMENTS; i++)
        words[i] = arena_strdup (&self->arena, i < 3 ? start[i] : arguments[i - 3]);
    const bool builds = !strcmp (arguments[0], "build");
    const bool speaks = builds || !strcmp (arguments[0], "check");
    console_command_t command = {words, dir, virtual_env_py, .quiet = !speaks,
                                 .tick = builds ? show_progress : NULL, .argument = self};
    return console_run (&self->console, &command);
}

/*  The same, where a failure of it is a failure of the set-up. */
static int run_python (preparer_t *self, const char *python, const char *dir,
                       const char *const arguments[PYTHON_ARGUMENTS])
{
    int code = call_python (self, python, dir, arguments);
    if (code < 0 && *self->argv[ARG_IMAGE])
        return fail (self, JOB_IMAGE_EXIT_REFUSED,
                     "the job's requirements need %s on the PATH of its image: %s", python,
                     strerror (errno));
    if (code < 0)
        return fail (self, PREPARER_WORKER_LACKS,
                     "the job's requirements need %s on this worker's PATH: %s; install it there",
                     python, strerror (errno));
    return code ? fail_command (self, code == 1 ? 1 : PREPARER_WORKER_LACKS,
                                "its requirements could not be installed")
                : 0;
}

static int run_setup (preparer_t *self, const char *dir)
{
    console_t *console = &self->console;
    char *const *words = self->argv + ARG_SETUP;
    console_set_phase (console, "runs its setup command");
    console_say (console, SETUP_SAYS_COMMAND);
    int code = console_run (console, &(console_command_t){.words = words, .dir = dir});
    if (code < 0) {
        const char *why = strerror (errno);
        const char *advice = errno == EACCES || errno == ENOEXEC || !access (words[0], F_OK)
                                 ? "for a script, write its interpreter first: sh setup.sh"
                                 : "install it on the worker, or send it with the job's files";
        console_say (console, "cannot run %s: %s; %s", words[0], why, advice);
        return fail (self, PREPARER_WORKER_LACKS, "cannot run the setup command %.60s: %s; %s",
                     words[0], why, advice);
    }
    return code ? fail_command (
                      self, 1,
                      arena_printf (&self->arena, SETUP_FAILED " %s %d",
                                    code > 128 ? "was killed by signal" : "exited with code",
                                    code > 128 ? code - 128 : code))
                : 0;
}

/*  ---- the key -------------------------------------------------------------------------------- */

static int describe_requirements (preparer_t *self, buffer_t *facts)
{
    const char *file = self->argv[ARG_REQUIREMENTS];
    bool own = !*self->argv[ARG_WORKDIR];
    struct stat status;
    if (stat (file, &status) || !S_ISREG (status.st_mode)) {
        fail (self, own ? 1 : PREPARER_WORKER_LACKS, "its requirements %.100s are not a file %s",
              file, own ? "of the job: add it to files" : "in its workdir on this worker");
        console_say (&self->console, "%s", self->result.failure);
        return -1;
    }
    const char *arguments[PYTHON_ARGUMENTS] = {"identify", file, self->wishes,
                                               self->argv[ARG_SECRETS]};
    if (run_python (self, self->python.base, NULL, arguments))
        return -1;
    char line[70];
    buffer_printf (facts, "%s", console_last_lines (&self->console, line, sizeof (line)));
    self->requirements = file;
    return 0;
}

/*  A setup command gets a virtual environment wherever there is a Python, because its "pip install"
    would else change the worker's Python for all jobs. */
static void describe_python (preparer_t *self, buffer_t *facts)
{
    char line[70];
    const char *arguments[PYTHON_ARGUMENTS] = {"identify", NO_REQUIREMENTS, "tracked",
                                               self->argv[ARG_SECRETS]};
    if (call_python (self, self->python.base, NULL, arguments))
        return;
    buffer_printf (facts, "%s", console_last_lines (&self->console, line, sizeof (line)));
    self->requirements = NO_REQUIREMENTS;
}

/*  A setup command may read any variable. For requirements, virtual_env/ knows which matter. */
static int compute_key (preparer_t *self)
{
    buffer_t facts = {0};
    size_t end = self->setup.count ? ARG_SETUP + self->setup.count : ARG_REQUIREMENTS + 1;
    for (size_t i = ARG_WORKDIR; i < end; i++)
        buffer_append (&facts, self->argv[i], strlen (self->argv[i]) + 1);
    if (*self->argv[ARG_HOME])
        buffer_printf (&facts, "isolated %s", self->argv[ARG_IMAGE]);
    buffer_append (&facts, virtual_env_py, sizeof (virtual_env_py));
    if (!*self->argv[ARG_WORKDIR])
        inputs_describe_named (&self->inputs, &facts);
    int rc = *self->argv[ARG_REQUIREMENTS] ? describe_requirements (self, &facts) : 0;
    if (!*self->argv[ARG_REQUIREMENTS])
        describe_python (self, &facts);
    self->key = digest (facts.data, facts.size) >> 2; /* it is also an offset in a file */
    buffer_free (&facts);
    return rc;
}

static const char *shared_log (preparer_t *self)
{
    return arena_printf (&self->arena, "%s/%016" PRIx64 ".log", self->cache, self->key);
}

/*  ---- entries -------------------------------------------------------------------------------- */

/*  Returns the name of the file by which an entry knows this working directory. */
static const char *name_pin (preparer_t *self, bool delivered)
{
    struct statx status = {0};
    statx (AT_FDCWD, ".", 0, STATX_INO | STATX_BTIME, &status);
    return arena_printf (&self->arena, "ranks/%s.%llx.%llx.%x%s", self->argv[ARG_JOB],
                         status.stx_ino, status.stx_btime.tv_sec, status.stx_btime.tv_nsec,
                         delivered ? ".done" : "");
}

static bool has_pin (preparer_t *self, bool delivered)
{
    return !faccessat (self->entry_fd, name_pin (self, delivered), F_OK, 0);
}

static bool suits (preparer_t *self, bool pinned)
{
    if (pinned && !has_pin (self, false) && !has_pin (self, true))
        return false;
    int manifest = cache_open_manifest (self->entry_fd);
    if (manifest < 0)
        return false;
    return pinned ? !close (manifest) : manifest_matches (manifest, self->changed);
}

/*  Opens the entry that this working directory has got before, or else one that suits the key. */
static bool find_entry (preparer_t *self, bool pinned)
{
    const char *prefix = pinned ? "" : arena_printf (&self->arena, "%016" PRIx64 "-", self->key);
    DIR *dir = opendir (self->cache);
    for (const struct dirent *item; dir && self->entry_fd < 0 && (item = readdir (dir));) {
        if (strncmp (item->d_name, prefix, strlen (prefix)) || strchr (item->d_name, '.'))
            continue;
        self->entry = arena_printf (&self->arena, "%s/%s", self->cache, item->d_name);
        self->entry_fd = cache_use (self->entry, false);
        if (self->entry_fd >= 0 && !suits (self, pinned)) {
            close (self->entry_fd);
            self->entry_fd = -1;
        }
    }
    if (dir)
        closedir (dir);
    return self->entry_fd >= 0;
}

/*  Sets a variable for the commands that follow, or for the rank. */
static void export(preparer_t *self, bool for_rank, const char *name, const char *value)
{
    const char *path = getenv ("PATH");
    if (for_rank)
        report_send (REPORT_VARIABLE, arena_printf (&self->arena, "%s=%s", name, value), -1);
    else if (path && !strcmp (name, "PATH"))
        setenv (name, arena_printf (&self->arena, "%s:%s", value, path), 1);
    else
        setenv (name, value, 1);
}

static void activate (preparer_t *self, bool for_rank, const char *prefix)
{
    bool conda = !access (arena_printf (&self->arena, "%s/conda-meta", prefix), F_OK);
    export(self, for_rank, conda ? "CONDA_PREFIX" : "VIRTUAL_ENV", prefix);
    export(self, for_rank, "PATH", arena_printf (&self->arena, "%s/bin", prefix));
}

/*  Lets the editable installs of an environment use the files of each rank. */
static int relocate (preparer_t *self, const char *prefix, const char *work)
{
    const char *python = arena_printf (&self->arena, "%s/bin/python3", prefix);
    return !work || access (python, X_OK)
               ? 0
               : run_python (self, python, work,
                             (const char *[PYTHON_ARGUMENTS]){"relocate", prefix});
}

static int run_steps (preparer_t *self, const char *work)
{
    const char *file = self->requirements, *venv = in_entry (self, "venv");
    setenv ("NEXUS_PROJECT_DIR", work ? work : self->dir, 1);
    setenv ("PWD", work ? work : self->dir, 1);
    if (*self->argv[ARG_REQUIREMENTS]) {
        console_set_phase (&self->console, "installs its requirements");
        console_say (&self->console, "installing the requirements in %s", file);
    }
    if (file) {
        /*  If the build opened the copy of a script, each edit of it would cause a new build. */
        const char *ending = strrchr (file, '.');
        if (work && ending && !strcasecmp (ending, ".py"))
            file = arena_printf (&self->arena, "%s/./%s", self->dir, file);
        const char *arguments[PYTHON_ARGUMENTS] = {
            "build", file, self->wishes, venv,
            arena_printf (&self->arena, "%s/" CACHE_DOWNLOADS, self->cache)};
        if (run_python (self, self->python.base, work, arguments))
            return -1;
        activate (self, false, venv);
    }
    if (self->setup.count && run_setup (self, work))
        return -1;
    return file ? relocate (self, venv, work) : 0;
}

static int complete (preparer_t *self, const char *work)
{
    buffer_t manifest = {0};
    const char *name = inputs_end (&self->inputs, &manifest);
    const char *made =
        name ? arena_printf (&self->arena, "%s/%s", work ? work : self->dir, name) : NULL;
    int rc = made ? relocate (self, made, work) : 0;
    FILE *file = rc ? NULL : fopen (in_entry (self, "unfinished"), "we");
    bool written = file && !manifest.failed &&
                   (!manifest.size || fwrite (manifest.data, manifest.size, 1, file) == 1);
    written = file && !fclose (file) && written;
    buffer_free (&manifest);
    if (!rc &&
        (!written || (made && symlink (made, in_entry (self, "active"))) ||
         mkdir (in_entry (self, "ranks"), 0700) || cache_complete (self->entry_fd, "unfinished")))
        rc = fail_disk (self, self->entry);
    return rc;
}

/*  What an isolated set-up puts into its home is a result, too. Its /tmp is in memory, and too small for
    installers. */
static int make_home (preparer_t *self)
{
    if (!*self->argv[ARG_HOME])
        return 0;
    setenv ("HOME", in_entry (self, "home"), 1);
    setenv ("CONDA_PKGS_DIRS",
            arena_printf (&self->arena, "%s/" CACHE_DOWNLOADS "/conda", self->cache), 0);
    setenv ("TMPDIR", in_entry (self, "tmp"), 0);
    return mkdir (in_entry (self, "home"), 0700) || mkdir (in_entry (self, "tmp"), 0700) ||
                   symlink (arena_printf (&self->arena, "%s/" CACHE_OF_HOMES, self->cache),
                            in_entry (self, "home/.cache"))
               ? fail_disk (self, self->entry)
               : 0;
}

static int fill_entry (preparer_t *self)
{
    nexus_error_t error;
    const char *work = *self->argv[ARG_WORKDIR] ? NULL : in_entry (self, "work");
    if (*self->changed)
        console_say (&self->console, "an earlier set-up is not reused: %s%s has changed",
                     strcmp (self->changed, ".") ? self->changed : "",
                     strcmp (self->changed, ".") ? "" : "the list of the job's files");
    console_set_phase (&self->console, "copies its files for the set-up");
    if (inputs_begin (&self->inputs, work, &error))
        return fail_with (self, &error);
    self->console.inputs = &self->inputs;
    if (make_home (self) || run_steps (self, work) || complete (self, work))
        return -1;
    console_say (&self->console, SETUP_SAYS_COMPLETE);
    return 0;
}

static int build_entry (preparer_t *self)
{
    const char *downloads = arena_printf (&self->arena, "%s/" CACHE_DOWNLOADS, self->cache);
    self->entry = arena_printf (&self->arena, "%s/%016" PRIx64 "-%08" PRIx32, self->cache,
                                self->key, randombytes_random ());
    setenv ("PIP_CACHE_DIR", arena_printf (&self->arena, "%s/pip", downloads), 0);
    setenv ("UV_CACHE_DIR", arena_printf (&self->arena, "%s/uv", downloads), 0);
    report_send (REPORT_BUILD, "", -1);
    console_share (&self->console, shared_log (self));
    int downloads_fd = cache_use (downloads, true);
    self->entry_fd = downloads_fd < 0 ? -1 : cache_use (self->entry, true);
    int rc = self->entry_fd < 0 ? fail_disk (self, self->cache) : fill_entry (self);
    console_unshare (&self->console, shared_log (self), &self->result);
    if (downloads_fd >= 0) {
        futimens (downloads_fd, NULL);
        close (downloads_fd);
    }
    return rc;
}

static int obtain_entry (preparer_t *self)
{
    if (compute_key (self))
        return -1;
    const int lock = console_await_turn (&self->console, self->cache, self->key, shared_log (self),
                                         self->argv[ARG_JOB], &self->result);
    if (lock < 0)
        return self->result.status ? -1 : fail_disk (self, self->cache);
    int rc = 0;
    if (!find_entry (self, false))
        rc = build_entry (self);
    else if (!self->console.follows)
        console_say (&self->console, "reusing the environment that this worker has set up before");
    close (lock);
    return rc;
}

static char **copy_variables (preparer_t *self)
{
    size_t count = 0;
    while (environ[count])
        count++;
    char **copies = arena_alloc (&self->arena, (count + 1) * sizeof (*copies));
    for (size_t i = 0; i < count; i++)
        copies[i] = arena_strdup (&self->arena, environ[i]);
    return copies;
}

/*  Undoes a failed obtain_entry. variables: those from before it. */
static void forget_build (preparer_t *self, char **variables)
{
    self->requirements = NULL;
    self->result = (console_header_t){.status = 0};
    *self->changed = 0;
    if (self->entry_fd >= 0)
        close (self->entry_fd);
    self->entry_fd = -1;
    self->console.inputs = NULL;
    inputs_free (&self->inputs);
    inputs_init (&self->inputs, &self->setup, &self->arena);
    clearenv ();
    for (char *value; (value = *variables); variables++) {
        const char *name = strsep (&value, "=");
        if (value)
            setenv (name, value, 1);
    }
}

/*  Returns true if the script's packages are installed, or if the set-up has failed for good. */
static bool obtain_entry_for_script (preparer_t *self)
{
    const char *arguments[PYTHON_ARGUMENTS] = {"check", self->script, self->wishes,
                                               self->argv[ARG_PROGRAM]};
    const int found = self->script ? call_python (self, self->python.base, NULL, arguments) : 0;
    if (found < PYTHON_LACKS_PACKAGES || found > PYTHON_DIFFERS)
        return false;
    const bool is_needed =
        found == PYTHON_DIFFERS || (found == PYTHON_CANNOT_START && !self->setup.count);
    char *none = self->argv[ARG_REQUIREMENTS], **variables = copy_variables (self);
    self->argv[ARG_REQUIREMENTS] = self->script;
    if (!obtain_entry (self) || is_needed ||
        !strncmp (self->result.failure, SETUP_FAILED, strlen (SETUP_FAILED)))
        return true;
    console_say (&self->console,
                 "warning: the packages that %s names are not installed; it runs without them",
                 self->script);
    self->argv[ARG_REQUIREMENTS] = none;
    forget_build (self, variables);
    return false;
}

/*  The pin comes first, so that the next attempt completes an interrupted copy. */
static int deliver (preparer_t *self)
{
    nexus_error_t error;
    const char *begun = name_pin (self, false);
    if (*self->argv[ARG_WORKDIR] || has_pin (self, true))
        return 0;
    if (mknodat (self->entry_fd, begun, S_IFREG | 0600, 0) && errno != EEXIST)
        return fail_disk (self, self->entry);
    if (self->setup.count)
        console_set_phase (&self->console, "gets the results of its set-up");
    if (copy_results (in_entry (self, "work"), self->dir,
                      strtoll (self->argv[ARG_KEPT_AFTER], NULL, 10), &error))
        return fail_with (self, &error);
    if (self->setup.count) {
        (void)usleep (10000); /* the times of files advance in steps of up to 10 ms */
        (void)mknod (arena_printf (&self->arena, "%s/" PREPARED_FILE, self->dir), S_IFREG | 0644, 0);
    }
    return renameat (self->entry_fd, begun, self->entry_fd, name_pin (self, true))
               ? fail_disk (self, self->entry)
               : 0;
}

/*  The ranks of a job on this worker share their home, and some may run already. */
static int deliver_home (preparer_t *self)
{
    nexus_error_t error;
    const char *home = self->argv[ARG_HOME];
    if (!*home)
        return 0;
    const int mark =
        open (arena_printf (&self->arena, "%s/.set-up", home), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    int rc = mark < 0 || flock (mark, LOCK_EX) ? fail_disk (self, home) : 0;
    if (!rc && !lseek (mark, 0, SEEK_END))
        rc = copy_results (in_entry (self, "home"), home, INT64_MAX, &error)
                 ? fail_with (self, &error)
             : ftruncate (mark, 1) ? fail_disk (self, home)
                                   : 0;
    if (mark >= 0)
        close (mark);
    return rc;
}

static void prepare (preparer_t *self)
{
    char made[PATH_MAX];
    if (!realpath (self->argv[ARG_CACHE], self->cache) || !getcwd (self->dir, sizeof (self->dir))) {
        fail_disk (self, self->argv[ARG_CACHE]);
        return;
    }
    if (!find_entry (self, true) && !obtain_entry_for_script (self)) {
        if (!self->setup.count && !*self->argv[ARG_REQUIREMENTS]) {
            /*  The rank needs no entry, but the worker takes a lock as the sign of success. */
            report_send (REPORT_LOCK, "", open (self->cache, O_RDONLY | O_DIRECTORY | O_CLOEXEC));
            return;
        }
        obtain_entry (self);
    }
    if (self->result.status || deliver (self) || deliver_home (self))
        return;
    export(self, true, "NEXUS_PROJECT_DIR", self->dir);
    bool has_venv = !faccessat (self->entry_fd, "venv", F_OK, 0);
    if (has_venv)
        activate (self, true, in_entry (self, "venv"));
    if (has_venv && self->python.is_path)
        report_send (REPORT_PYTHON, "", -1);
    if (self->python.is_script &&
        (has_venv || !access (in_entry (self, "active/bin/python3"), X_OK)))
        report_send (REPORT_SCRIPT, "", -1);
    if (realpath (in_entry (self, "active"), made)) {
        console_say (&self->console, "the rank runs in the environment %s of the setup command",
                     strrchr (made, '/') + 1);
        activate (self, true, made);
    }
    report_send (REPORT_LOCK, "", self->entry_fd);
}

int preparer_main (int argc, char **argv)
{
    if (argc < ARG_SETUP || sodium_init () < 0) {
        fputs ("nexus: only a worker runs nexus " PREPARER_ARGUMENT "\n", stderr);
        return EX_USAGE;
    }
    preparer_t *self = memory_new (sizeof (*self));
    self->argv = argv;
    self->entry_fd = self->console.shared = -1;
    arena_init (&self->arena, 0, NULL, 0);
    self->setup.count = (size_t)(argc - ARG_SETUP);
    self->setup.items =
        arena_copy (&self->arena, argv + ARG_SETUP, (self->setup.count + 1) * sizeof (char *));
    self->python = job_python_find (argv[ARG_PROGRAM], &self->arena);
    const char *wishes = getenv (WISHES_VARIABLE);
    self->wishes = arena_printf (&self->arena, "%s%s%s%s", wishes ? wishes : "",
                                 *argv[ARG_WORKDIR] ? "" : " tracked",
                                 *argv[ARG_IMAGE] ? " image" : "",
                                 strcmp (self->python.base, "python3") ? " named" : "");
    const char *script = getenv (SCRIPT_VARIABLE);
    self->script = script && *script ? arena_strdup (&self->arena, script) : NULL;
    unsetenv (WISHES_VARIABLE);
    unsetenv (SCRIPT_VARIABLE);
    inputs_init (&self->inputs, &self->setup, &self->arena);
    self->console.mask = make_mask (self);
    prepare (self);
    mask_destroy (&self->console.mask);
    int status = self->result.status;
    if (status)
        report_send (REPORT_FAILURE, self->result.failure, -1);
    inputs_free (&self->inputs);
    arena_reset (&self->arena);
    free (self);
    return status;
}
