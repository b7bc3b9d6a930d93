/*  puller - brings the image of a job into the cache of its owner */
#include "actors/executor/setup/puller.h"

#include "actors/executor/sandbox/image_files.h"
#include "actors/executor/setup/cache.h"
#include "actors/executor/setup/console.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/executor/setup/preparer.h"
#include "actors/executor/setup/pull_errors.h"
#include "actors/executor/setup/report.h"
#include "actors/executor/shorten.h"
#include "runtime/record/units.h"
#include "storage/chunk_name.h"
#include "storage/tree.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <jansson.h>
#include <pwd.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sysexits.h>
#include <unistd.h>

enum { ARG_CACHE = 2, ARG_JOB, ARG_IMAGE, ARG_DIGEST, ARG_COUNT };
enum { WORDS_MAX = 16, RETRY_S = 10, RETRIES_MAX = 30 };

/*  The name of this processor in images. Empty: it is not known, and any image is tried. */
#if defined __x86_64__
#define ARCHITECTURE "amd64"
#elif defined __aarch64__
#define ARCHITECTURE "arm64"
#else
#define ARCHITECTURE ""
#endif

typedef struct {
    char **argv;
    image_name_t name;
    const char *entry; /* its path */
    int entry_fd;
    const char *step,
        *grows; /* for the progress: what it does, and the folder that grows by that */
    uint64_t bytes;
    unsigned retries;
    const char *fallback; /* the digest that its tag had before, if the cache has that image */
    console_header_t result;
    arena_t arena;
    console_t console;
} puller_t;

char **puller_make_arguments (const task_order_t *order, const char *cache, arena_t *arena)
{
    const char *const words[ARG_COUNT + 1] = {
        "nexus",
        PULLER_ARGUMENT,
        [ARG_CACHE] = cache,
        [ARG_JOB] = arena_printf (arena, "%s.%" PRId64, order->job_id, order->submitted_ms),
        [ARG_IMAGE] = order->spec.image,
        [ARG_DIGEST] = order->image_digest ? order->image_digest : ""};
    return arena_copy (arena, words, sizeof (words));
}

/*  ---- failures ------------------------------------------------------------------------------- */

static int fail (puller_t *self, int status, const char *why)
{
    const char *text = arena_printf (&self->arena, "cannot pull its image: %s", why);
    console_say (&self->console, "%s", text);
    shorten_text (text, self->result.failure, sizeof (self->result.failure));
    snprintf (self->result.job, sizeof (self->result.job), "%s", self->argv[ARG_JOB]);
    self->result.status = status;
    return -1;
}

static int fail_disk (puller_t *self)
{
    return fail (self, PREPARER_WORKER_LACKS,
                 arena_printf (&self->arena, "%s in the worker's directory", strerror (errno)));
}

/*  The tools put what they were doing before the cause, so the end of their error says most. */
static int fail_command (puller_t *self)
{
    char line[2000];
    const pull_error_t *error =
        pull_error_find (console_last_lines (&self->console, line, sizeof (line)));
    const char *advice = error->advice;
    char *end = line;
    for (const char *at = line; *at; at++)
        if (!strchr ("\\\"", *at))
            *end++ = *at;
    *end = 0;
    const char *cause = strstr (line, "msg=") ? strstr (line, "msg=") + 4 : line;
    while (strlen (cause) + strlen (advice) > 170 && strstr (cause, ": "))
        cause = strstr (cause, ": ") + 2;
    /*  If another worker has pulled it, the job may be running: an expired login must not end it. */
    return fail (self,
                 error->outlook == PULL_REFUSED && !*self->argv[ARG_DIGEST] ? JOB_IMAGE_EXIT_REFUSED
                                                                            : PREPARER_WORKER_LACKS,
                 arena_printf (&self->arena, "%s%s", cause, advice));
}

/*  ---- the tools ------------------------------------------------------------------------------ */

static void show_progress (void *argument)
{
    puller_t *self = argument;
    uint64_t bytes = 0;
    int64_t changed_s;
    if (tree_measure (self->grows, &bytes, &changed_s, NULL) || bytes == self->bytes)
        return;
    self->bytes = bytes;
    console_set_phase (&self->console, "%s its image: %s so far", self->step,
                       figure_bytes (bytes).text);
}

static int run (puller_t *self, const char *const words[WORDS_MAX])
{
    const console_command_t command = {
        arena_copy (&self->arena, words, WORDS_MAX * sizeof (*words)), .quiet = true,
        .tick = self->grows ? show_progress : NULL, .argument = self};
    int code = console_run (&self->console, &command);
    /*  With a digest in the order, the name is right, and a training may depend on this rank. */
    while (code > 0 && *self->argv[ARG_DIGEST] && strcmp (words[0], "umoci") != 0 &&
           pull_error_find (self->console.tail)->outlook == PULL_MAY_RECOVER &&
           self->retries++ < RETRIES_MAX) {
        console_set_phase (&self->console,
                           "waits for the registry of its image, which does not answer");
        sleep (RETRY_S);
        code = console_run (&self->console, &command);
    }
    if (code < 0 || (code && !self->console.tail_size))
        return fail (self, PREPARER_WORKER_LACKS,
                     arena_printf (&self->arena, "%s: %s", words[0],
                                   code < 0 ? strerror (errno) : "it has ended without a reason"));
    if (code && self->fallback &&
        strstr (pull_error_find (self->console.tail)->advice, "limits pulls")) {
        console_say (
            &self->console,
            "the registry limits pulls, so the job gets the image that this tag had before: %s",
            self->fallback);
        self->name.digest = self->fallback;
        return -1;
    }
    return code ? fail_command (self) : 0;
}

/*  Not as an argument, which all users of the machine could see, and not on a disk. */
static int log_in (puller_t *self)
{
    const char *login = getenv (PULLER_SECRET);
    if (!login)
        return 0;
    if (!strchr (login, ':'))
        return fail (self, JOB_IMAGE_EXIT_REFUSED,
                     "the secret " PULLER_SECRET " must have the form USER:PASSWORD");
    const size_t size = strlen (login), room = 2 * size + 8;
    const char *encoded =
        sodium_bin2base64 (arena_alloc (&self->arena, room), room, (const uint8_t *)login, size,
                           sodium_base64_VARIANT_ORIGINAL);
    json_t *json = json_pack ("{s:{s:{s:s}}}", "auths", self->name.registry, "auth", encoded);
    const int fd = memfd_create ("login", 0), rc = fd < 0 ? -1 : json_dumpfd (json, fd, 0);
    json_decref (json);
    setenv ("REGISTRY_AUTH_FILE", arena_printf (&self->arena, "/proc/self/fd/%d", fd), 1);
    return rc ? fail_disk (self) : 0;
}

/*  Returns a file with the answer of skopeo, or -1. sign: ':' before a tag, '@' before a digest. */
static int inspect (puller_t *self, const char *option, char sign, const char *version)
{
    const int answer = memfd_create ("answer", 0);
    console_set_phase (&self->console, "asks the registry for its image");
    if (run (self, (const char *[WORDS_MAX]){
                       "sh", "-c", "exec \"$@\" >\"$0\"",
                       arena_printf (&self->arena, "/proc/self/fd/%d", answer), "skopeo", "inspect",
                       option, self->name.is_local ? "--tls-verify=false" : "--retry-times=2",
                       arena_printf (&self->arena, "docker://%s%c%s", self->name.repository, sign,
                                     version)}))
        return -1;
    return answer;
}

/*  A digest is the hash of the manifest. That of a list of platforms serves all workers. */
static int ask_for_tag (puller_t *self)
{
    uint8_t piece[4096], hash[crypto_hash_sha256_BYTES];
    char hex[2 * sizeof (hash) + 1];
    crypto_hash_sha256_state state;
    const int manifest = inspect (self, "--raw", ':', self->name.tag);
    self->fallback = NULL;
    if (manifest < 0)
        return *self->name.digest ? 0 : -1;
    crypto_hash_sha256_init (&state);
    for (ssize_t size; (size = read (manifest, piece, sizeof (piece))) > 0;)
        crypto_hash_sha256_update (&state, piece, (size_t)size);
    crypto_hash_sha256_final (&state, hash);
    self->name.digest = arena_printf (&self->arena, IMAGE_DIGEST_PREFIX "%s",
                                      sodium_bin2hex (hex, sizeof (hex), hash, sizeof (hash)));
    return 0;
}

static bool is_complete (int entry)
{
    const int manifest = cache_open_manifest (entry);
    return manifest >= 0 && !close (manifest);
}

/*  Registries count these questions as pulls. So an answer serves all ranks of a job, and all members of an array,
    which have one time of submission. A later job asks again, because its user may have pushed a new image. */
static int resolve_tag (puller_t *self)
{
    const char *cache = self->argv[ARG_CACHE], *time = strrchr (self->argv[ARG_JOB], '.');
    char known[200] = "";
    uint64_t key;
    memcpy (&key, chunk_name (self->argv[ARG_IMAGE], strlen (self->argv[ARG_IMAGE])).bytes,
            sizeof (key));
    const char *link = arena_printf (&self->arena, "%s/%016" PRIx64 ".tag", cache, key);
    const char *log = arena_printf (&self->arena, "%s.log", link);
    const int lock = console_await_turn (&self->console, cache, key >> 2, log, self->argv[ARG_JOB],
                                         &self->result);
    if (lock < 0)
        return self->result.status ? -1 : fail_disk (self);
    (void)!readlink (link, known, sizeof (known) - 1);
    const char *prefix = arena_printf (&self->arena, "%s ", time ? time + 1 : "");
    const char *digest =
        arena_strdup (&self->arena, known + strcspn (known, " ") + (strchr (known, ' ') != NULL));
    int rc = 0;
    if (job_image_is_digest (digest) && !strncmp (known, prefix, strlen (prefix)))
        self->name.digest = digest;
    else {
        const int entry = job_image_is_digest (digest)
                              ? cache_use (cache_image_folder (cache, digest, &self->arena), false)
                              : -1;
        self->fallback = is_complete (entry) ? digest : NULL;
        if (entry >= 0)
            close (entry);
        console_share (&self->console, log);
        rc = ask_for_tag (self);
        if (!rc) {
            unlink (link);
            (void)!symlink (arena_printf (&self->arena, "%s%s", prefix, self->name.digest), link);
        }
        console_unshare (&self->console, log, &self->result);
    }
    close (lock);
    return rc;
}

static int run_step (puller_t *self, const char *step, const char *grows,
                     const char *const words[WORDS_MAX])
{
    self->step = step;
    self->grows = grows;
    console_set_phase (&self->console, "%s its image", step);
    return run (self, words);
}

/*  umoci cannot read zstd, so skopeo turns such layers into gzip. */
static int download (puller_t *self)
{
    const char *words[WORDS_MAX] = {"skopeo",
                                    "copy",
                                    "--quiet",
                                    "--retry-times=5",
                                    "--remove-signatures",
                                    "--dest-compress-format=gzip",
                                    "--dest-compress-level=1"};
    size_t count = 7;
    if (self->name.is_local)
        words[count++] = "--src-tls-verify=false";
    if (access ("/etc/containers/policy.json", F_OK)) /* the machine has no rules for signatures */
        words[count++] = "--insecure-policy";
    words[count++] =
        arena_printf (&self->arena, "docker://%s@%s", self->name.repository, self->name.digest);
    words[count] = "oci:layers:image";
    return run_step (self, "downloads", "layers", words);
}

/*  ---- the entry, which is the current directory ---------------------------------------------- */

/*  Another worker may have the right processor, so the job does not fail at once. */
static int check_architecture (puller_t *self, const json_t *config)
{
    const char *name = json_string_value (json_object_get (config, "architecture"));
    if (!name || !*name || !*ARCHITECTURE || !strcmp (name, ARCHITECTURE))
        return 0;
    return fail (self, PREPARER_WORKER_LACKS,
                 arena_printf (&self->arena,
                               "it is for %.20s, and this worker is " ARCHITECTURE
                               "; build it with --platform linux/" ARCHITECTURE,
                               name));
}

static int write_variables (puller_t *self, const json_t *config, const char *path)
{
    const json_t *variables = json_object_get (json_object_get (config, "config"), "Env");
    FILE *file = fopen (path, "we");
    for (size_t i = 0; file && i < json_array_size (variables); i++)
        if (json_is_string (json_array_get (variables, i)))
            fprintf (file, "%s%c", json_string_value (json_array_get (variables, i)), 0);
    return !file || fclose (file) ? fail_disk (self) : 0;
}

/*  Checks the image before its layers are downloaded, and writes its variables to path. */
static int fetch_config (puller_t *self, const char *path)
{
    const int answer = inspect (self, "--config", '@', self->name.digest);
    if (answer < 0)
        return -1;
    json_t *config = json_loadfd (answer, 0, NULL);
    close (answer);
    if (!config)
        return fail (self, JOB_IMAGE_EXIT_REFUSED, "it has no configuration");
    const json_t *entrypoint = json_object_get (json_object_get (config, "config"), "Entrypoint");
    if (json_array_size (entrypoint))
        json_dump_file (entrypoint, "entrypoint", 0);
    const int rc = check_architecture (self, config) ? -1 : write_variables (self, config, path);
    json_decref (config);
    return rc;
}

/*  PyTorch and others fail if their user has no name. */
static void add_user (void)
{
    const int etc = open ("rootfs/etc", O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    const int fd =
        openat (etc, "passwd", O_WRONLY | O_APPEND | O_CREAT | O_NOFOLLOW | O_NONBLOCK, 0644);
    const struct passwd *user = getpwuid (getuid ());
    dprintf (fd, "\n%s:x:%u:%u::/tmp:/bin/sh\n", user ? user->pw_name : "nexus", getuid (),
             getgid ());
    close (fd);
    close (etc);
}

static int fill_entry (puller_t *self)
{
    static const char *const unpack[WORDS_MAX] = {"umoci",   "raw",          "unpack", "--rootless",
                                                  "--image", "layers:image", "rootfs"};
    report_send (REPORT_BUILD, "", -1);
    console_say (&self->console, "pulling the image %s (%s)", self->argv[ARG_IMAGE],
                 self->name.digest);
    if (fchdir (self->entry_fd) ||
        tree_remove (arena_printf (&self->arena, "%s/rootfs", self->entry), NULL))
        return fail_disk (self);
    if (fetch_config (self, "unfinished") || download (self) ||
        run_step (self, "unpacks", "rootfs", unpack))
        return -1;
    image_files_unlock ("rootfs");
    add_user ();
    tree_remove (arena_printf (&self->arena, "%s/layers", self->entry), NULL);
    return cache_complete (self->entry_fd, "unfinished") ? fail_disk (self) : 0;
}

static int obtain_entry (puller_t *self)
{
    const char *cache = self->argv[ARG_CACHE];
    self->entry = cache_image_folder (cache, self->name.digest, &self->arena);
    if ((self->entry_fd = cache_use (self->entry, true)) < 0)
        return fail_disk (self);
    if (is_complete (self->entry_fd))
        return 0;
    const uint64_t key = strtoull (self->name.digest + IMAGE_DIGEST_SIZE - 16, NULL, 16);
    const char *log = arena_printf (&self->arena, "%s.log", self->entry);
    const int lock =
        console_await_turn (&self->console, cache, key, log, self->argv[ARG_JOB], &self->result);
    if (lock < 0)
        return self->result.status ? -1 : fail_disk (self);
    console_share (&self->console, log);
    const int rc = is_complete (self->entry_fd) ? 0 : fill_entry (self);
    console_unshare (&self->console, log, &self->result);
    close (lock);
    return rc;
}

/*  It may activate an environment, without which the job has another Python. */
static void name_entrypoint (puller_t *self)
{
    char text[300] = "";
    const int fd =
        openat (self->entry_fd, "entrypoint", O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return;
    if (read (fd, text, sizeof (text) - 1) > 0)
        console_say (&self->console,
                     "the image's ENTRYPOINT does not run: %s; if the job needs it, begin its "
                     "command with it",
                     text);
    close (fd);
}

static int pull (puller_t *self)
{
    self->name = job_image_split (self->argv[ARG_IMAGE], &self->arena);
    if (*self->argv[ARG_DIGEST])
        self->name.digest = self->argv[ARG_DIGEST];
    if (log_in (self) || (!*self->name.digest && resolve_tag (self)))
        return -1;
    return job_image_is_digest (self->name.digest)
               ? obtain_entry (self)
               : fail (self, JOB_IMAGE_EXIT_REFUSED, "expected sha256: and 64 digits after the @");
}

int puller_main (int argc, char **argv)
{
    if (argc != ARG_COUNT || sodium_init () < 0) {
        fputs ("nexus: only a worker runs nexus " PULLER_ARGUMENT "\n", stderr);
        return EX_USAGE;
    }
    puller_t *self = memory_new (sizeof (*self));
    self->argv = argv;
    self->console.shared = -1;
    if (pull (self))
        report_send (REPORT_FAILURE, self->result.failure, -1);
    else {
        name_entrypoint (self);
        report_send (REPORT_IMAGE, self->name.digest, self->entry_fd);
    }
    const int status = self->result.status;
    arena_reset (&self->arena);
    free (self);
    return status;
}
