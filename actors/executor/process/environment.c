/*  environment - the environment variables of a task */
#include "actors/executor/process/environment.h"

#include "actors/executor/process/error_file.h"
#include "actors/executor/settings/other_variables.h"
#include "actors/executor/settings/settings.h"
#include "actors/executor/setup/cache.h"
#include "actors/executor/task_secrets.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/rules/job_diloco.h"
#include "actors/protocol/rules/job_processes.h"
#include "actors/protocol/rules/task_variables.h"
#include "transport/flows/tls_flow.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum { IMAGE_VARIABLES_BYTES = 256 << 10 };

static void put (environment_t *self, arena_t *arena, const char *name, const char *value)
{
    size_t size = strlen (name);
    char *text = arena_printf (arena, "%s=%s", name, value);
    for (size_t i = 0; text && i < self->count; i++)
        if (!strncmp (self->items[i], text, size + 1)) {
            self->items[i] = text;
            return;
        }
    if (text && self->count < ENVIRONMENT_MAX)
        self->items[self->count++] = text;
}

const char *environment_get (const environment_t *self, const char *name)
{
    size_t size = strlen (name);
    for (size_t i = 0; i < self->count; i++)
        if (!strncmp (self->items[i], name, size) && self->items[i][size] == '=')
            return self->items[i] + size + 1;
    return NULL;
}

static void append_folder (environment_t *self, arena_t *arena, const char *name,
                           const char *folder)
{
    const char *list = environment_get (self, name);
    if (folder)
        put (self, arena, name,
             list && *list ? arena_printf (arena, "%s:%s", list, folder) : folder);
}

static bool has_image (const environment_t *self)
{
    return self->isolation && self->isolation->image;
}

/*  An image cannot know the devices of a machine, nor the job. */
static bool stays_in_image (const environment_t *self, const char *name)
{
    return environment_get (self, name) &&
           !fnmatch ("@(CUDA_*|*_IFNAME|NEXUS_*)", name, FNM_EXTMATCH);
}

/*  The manifest of its entry lists them. A set-up could have changed that file, but only for its own jobs. */
static void put_image (arena_t *arena, environment_t *self)
{
    char *text = arena_alloc (arena, IMAGE_VARIABLES_BYTES + 1);
    const int entry = open (self->isolation->image, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    const int fd = entry < 0 ? -1 : cache_open_manifest (entry);
    const ssize_t size = fd < 0 || !text ? 0 : read (fd, text, IMAGE_VARIABLES_BYTES);
    put (self, arena, "PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    for (ssize_t at = 0; at < size && self->count < ENVIRONMENT_MAX / 3;) {
        char *value = text + at;
        at += (ssize_t)strlen (value) + 1;
        const char *name = strsep (&value, "=");
        if (value && !stays_in_image (self, name))
            put (self, arena, name, value);
    }
    if (fd >= 0)
        close (fd);
    if (entry >= 0)
        close (entry);
}

static void put_isolation (arena_t *arena, environment_t *self)
{
    const confinement_t *task = self->isolation;
    if (task->image)
        put_image (arena, self);
    put (self, arena, "HOME", task->enclosure->home);
    if (*task->enclosure->tmp)
        put (self, arena, "TMPDIR", task->enclosure->tmp);
    if (task->python.user_base && !environment_get (self, "PYTHONUSERBASE")) /* the image's own */
        put (self, arena, "PYTHONUSERBASE", task->python.user_base);
    if (task->python.path)
        environment_activate (self, arena_printf (arena, "PATH=%s", task->python.path), arena);
}

static void put_inherited (const launch_config_t *config, const settings_t *settings,
                           arena_t *arena, environment_t *self)
{
    const task_user_t *user = sandbox_user (config->sandbox);
    for (size_t i = 0; i < settings->count; i++) {
        const setting_t *setting = &settings->items[i];
        if (setting->kind == SETTING_OF_USER ||
            (setting->kind == SETTING_OF_SYSTEM && !has_image (self)) ||
            (setting->kind == SETTING_OF_TMP && !self->isolation))
            put (self, arena, setting->name, setting->value);
    }
    if (user->name) {
        put (self, arena, "HOME", user->home);
        put (self, arena, "USER", user->name);
        put (self, arena, "LOGNAME", user->name);
    }
    const char *path = getenv ("PATH");
    path = path && *path ? path : "/usr/local/bin:/usr/bin:/bin";
    put (self, arena, "PATH",
         config->path ? arena_printf (arena, "%s:%s", config->path, path) : path);
    if (self->isolation)
        put_isolation (arena, self);
}

/*  ---- settings of the machine ---------------------------------------------------------------- */

/*  Programs differ in which spelling they prefer. So a job that sets one of them gets none of the worker's. */
static bool is_set_by_job (const task_order_t *order, const char *name)
{
    for (size_t i = 0; i < order->spec.env.count; i++)
        if (!strcasecmp (order->spec.env.items[i].key, name))
            return true;
    for (size_t i = 0; i < order->spec.secrets.count; i++)
        if (!strcasecmp (order->spec.secrets.items[i], name))
            return true;
    return false;
}

/*  A file counts for less than any variable, as it does for its tool. */
static bool is_overruled (const task_order_t *order, const setting_t *setting,
                          const environment_t *self)
{
    if (setting->file &&
        (is_set_by_job (order, setting->whole) ||
         (!strcmp (setting->name, "UV_INDEX_URL") && is_set_by_job (order, "PIP_INDEX_URL"))))
        return true;
    /*  Without torchrun, NCCL stays within the worker, and opens no port to the network. */
    if (order->spec.launch != LAUNCH_TORCHRUN && !strcmp (setting->name, "NCCL_SOCKET_IFNAME"))
        return true;
    return is_set_by_job (order, setting->name) ||
           (setting->file && environment_get (self, setting->name));
}

/*  A rank seldom installs. So it gets neither the installers' passwords, nor notes about their settings. */
static void put_settings (const task_order_t *order, const settings_t *settings, bool is_rank,
                          arena_t *scratch, arena_t *arena, environment_t *self)
{
    const view_t *view = self->isolation ? &self->isolation->view : NULL;
    for (size_t i = 0; i < settings->count && self->count < ENVIRONMENT_MAX / 2; i++) {
        const setting_t *setting = &settings->items[i];
        const bool installs =
            setting->kind == SETTING_SOURCE || setting->kind == SETTING_UNSUPPORTED;
        const bool has_own = environment_get (self, setting->name);
        const setting_verdict_t verdict = setting_judge (setting, view, scratch);
        if (is_overruled (order, setting, self) || (installs && has_own))
            continue;
        if (verdict.passes && !(installs && is_rank && setting->has_password))
            put (self, arena, setting->name, setting->value);
        if (verdict.note && (verdict.passes || !has_own) && !(installs && is_rank))
            self->notes = arena_printf (arena, "%s[nexus: %s]\n", self->notes ? self->notes : "",
                                        verdict.note);
    }
}

/*  Adds this machine and that of rank 0 to the hosts that are reached without a proxy. IPv6 addresses are
    left out, because some versions of httpx fail if they find one there. */
static const char *exempt_own_hosts (const task_order_t *order, const char *hosts, arena_t *arena)
{
    const char *first = order->place.address;
    if (!strcmp (hosts, "*")) /* it means all hosts only if it stands alone */
        return hosts;
    bool adds = first && *first && !strchr (first, ':') && strcmp (first, "127.0.0.1") != 0;
    return arena_printf (arena, "%s%slocalhost,127.0.0.1%s%s", hosts, *hosts ? "," : "",
                         adds ? "," : "", adds ? first : "");
}

static void put_exemptions (const task_order_t *order, arena_t *arena, environment_t *self)
{
    static const char *const proxies[] = {"HTTP_PROXY",  "http_proxy", "HTTPS_PROXY",
                                          "https_proxy", "ALL_PROXY",  "all_proxy"};
    static const char *const exempt[] = {"NO_PROXY", "no_proxy"};
    bool has_proxy = false;
    for (size_t i = 0; i < sizeof (proxies) / sizeof (*proxies); i++)
        has_proxy |= getenv (proxies[i]) && environment_get (self, proxies[i]);
    if (!has_proxy || is_set_by_job (order, "NO_PROXY"))
        return;
    const char *hosts[] = {environment_get (self, exempt[0]), environment_get (self, exempt[1])};
    for (size_t i = 0; i < 2; i++) {
        const char *own = hosts[i] ? hosts[i] : hosts[1 - i];
        put (self, arena, exempt[i], exempt_own_hosts (order, own ? own : "", arena));
    }
}

/*  An image has its own software. Only the machine's owner learns the names of secrets. Returns the worker's
    PYTHONPATH if the task gets it, because that goes after the folder of Nexus. */
static const char *put_others (const launch_config_t *config, const task_order_t *order, const settings_t *settings,
                               arena_t *scratch, arena_t *arena, environment_t *self)
{
    const bool is_of_other_user = sandbox_user (config->sandbox)->name;
    const recipient_t job = {.view = self->isolation ? &self->isolation->view : NULL,
                             .is_owners = !self->isolation && !is_of_other_user && settings_is_owner (order->owner),
                             .is_of_other_user = is_of_other_user};
    const char *python_path = NULL;
    char withheld[LAUNCH_WITHHELD_SIZE] = "";
    size_t used = 0;
    for (size_t i = 0; i < settings->count && !has_image (self); i++) {
        const setting_t *setting = &settings->items[i];
        const bool is_other = setting_is_other (setting);
        if (!(is_other || (setting->kind == SETTING_SECRET && job.is_owners)) ||
            is_set_by_job (order, setting->name) || environment_get (self, setting->name))
            continue;
        const char *value =
            is_other && self->count < ENVIRONMENT_MAX / 2 ? other_variables_give (setting, &job, scratch) : NULL;
        if (value && !strcmp (setting->name, "PYTHONPATH"))
            python_path = *value ? arena_strdup (arena, value) : NULL;
        else if (value)
            put (self, arena, setting->name, value);
        else if (used + 1 + strlen (setting->name) < sizeof (withheld))
            used += (size_t)snprintf (withheld + used, sizeof (withheld) - used, "%s%s", used ? " " : "", setting->name);
    }
    if (used)
        put (self, arena, ENVIRONMENT_WITHHELD, withheld);
    return python_path;
}

/*  Returns as put_others. */
static const char *put_machine (const launch_config_t *config, const task_order_t *order, bool is_rank,
                                arena_t *arena, environment_t *self)
{
    arena_t scratch = {.limit = 0};
    const settings_t settings =
        settings_read (self->isolation ? &self->isolation->view : NULL, &scratch);
    put_inherited (config, &settings, arena, self);
    put_settings (order, &settings, is_rank, &scratch, arena, self);
    put_exemptions (order, arena, self);
    const char *python_path = put_others (config, order, &settings, &scratch, arena, self);
    arena_reset (&scratch);
    return python_path;
}

static void put_default (environment_t *self, arena_t *arena, const char *name, const char *value)
{
    if (!environment_get (self, name))
        put (self, arena, name, value);
}

/*  By default these caches are in the home and in /tmp, which end with an isolated job. Compiled files name
    their folder, so it must not be reached through that home. */
static void put_compile_caches (arena_t *arena, environment_t *self)
{
    const char *home = self->isolation ? self->isolation->enclosure->home : "";
    const char *slash = strrchr (home, '/');
    if (!slash)
        return;
    const char *cache = arena_printf (arena, "%.*s/" CACHE_OF_HOMES, (int)(slash - home), home);
    put_default (self, arena, "TORCHINDUCTOR_CACHE_DIR",
                 arena_printf (arena, "%s/torchinductor", cache));
    if (!environment_get (self, "TRITON_HOME"))
        put_default (self, arena, "TRITON_CACHE_DIR", arena_printf (arena, "%s/triton", cache));
}

/*  ---- the rank ------------------------------------------------------------------------------- */

/*  Lets `import nexus` work in every task. A package that the job brings goes first. */
static void put_python (const launch_config_t *config, arena_t *arena, environment_t *self)
{
    const char *folder = has_image (self) ? IMAGE_NEXUS "/python" : config->python;
    append_folder (self, arena, "PYTHONPATH", folder);
    if (folder) /* for stacks/faulthandler.h */
        put (self, arena, "PYTHONPATH",
             arena_printf (arena, "%s/nexus/_startup:%s", folder,
                           environment_get (self, "PYTHONPATH")));
}

static const char *number (arena_t *arena, uint64_t value)
{
    return arena_printf (arena, "%" PRIu64, value);
}

/*  Returns whether a word of the command names torchrun, also within a line for a shell. */
static bool runs_torchrun (const record_strings_t *command)
{
    static const char *const names[] = {"torchrun", "torch.distributed.run",
                                        "torch.distributed.launch"};
    for (size_t i = 0; i < command->count; i++)
        for (size_t k = 0; k < sizeof (names) / sizeof (*names); k++) {
            const char *text = command->items[i];
            size_t size = strlen (names[k]);
            for (const char *at = text; (at = strstr (at, names[k])); at += size)
                if ((at == text || strchr ("/ \t\n;&|(", at[-1])) && strchr (" \t\n;", at[size]))
                    return true;
        }
    return false;
}

/*  With launch: torchrun, a rank sees the GPUs of all ranks on its worker, and takes cuda:LOCAL_RANK. That is
    wrong if it has several GPUs, or starts processes that count from 0. Such a rank sees only its own
    GPUs, and counts as a node of its own: so cuda:LOCAL_RANK is still one of them. */
static rank_place_t find_seen_place (const task_order_t *order)
{
    rank_place_t place = order->place;
    uint64_t own = order->spec.resources.gpus;
    if (order->spec.launch != LAUNCH_TORCHRUN || !own ||
        (own == 1 && !runs_torchrun (&order->spec.command)))
        return place;
    if (place.gpus.count == place.local_world * own && place.local_rank < place.local_world)
        place.gpus = (record_ints_t){place.gpus.items + place.local_rank * own, own};
    place.local_rank = 0;
    place.local_world = 1;
    place.group_rank = order->rank;
    place.group_world = order->world;
    return place;
}

/*  Adds the variables of the table that have (or do not have) this flag. */
static void put_table (const task_order_t *order, const char *const values[TASK_VALUES],
                       bool defaults, arena_t *arena, environment_t *self)
{
    for (size_t i = 0; i < task_variables_count; i++) {
        const task_variable_t *variable = &task_variables[i];
        const char *value = variable->text ? variable->text : values[variable->value];
        if (task_variable_is_set (variable, &order->spec) && value &&
            !(variable->flags & TASK_VARIABLE_DEFAULT) == !defaults)
            put (self, arena, variable->name, value);
    }
}

static void put_secrets (const task_order_t *order, arena_t *arena, environment_t *self)
{
    for (size_t i = 0; i < order->spec.secrets.count; i++) {
        const char *name = order->spec.secrets.items[i];
        const char *value = task_secrets_find (&order->secrets, name);
        if (value)
            put (self, arena, name, value);
    }
}

static void put_all (const launch_config_t *config, const task_order_t *order, const char *file,
                     bool tells_rank, arena_t *arena, environment_t *out)
{
    const resources_t *resources = &order->spec.resources;
    const rank_place_t seen = find_seen_place (order), *place = &seen;
    const uint64_t processes = tells_rank ? job_count_processes (&order->spec) : 0;
    const uint64_t threads = (uint64_t)resources->cpu / (processes ? processes : 1);
    const uint64_t gpus = resources->gpus ? resources->gpus : 1;
    const char *const values[TASK_VALUES] = {
        [TASK_VALUE_FILE] = file,
        [TASK_VALUE_JOB] = order->job_id,
        [TASK_VALUE_RANK] = number (arena, order->rank),
        [TASK_VALUE_WORLD] = number (arena, order->world),
        [TASK_VALUE_RANK_ON_WORKER] = number (arena, order->place.local_rank),
        [TASK_VALUE_LOCAL_RANK] = number (arena, place->local_rank),
        [TASK_VALUE_LOCAL_WORLD] = number (arena, place->local_world),
        [TASK_VALUE_GROUP_RANK] = number (arena, place->group_rank),
        [TASK_VALUE_GROUP_WORLD] = number (arena, place->group_world),
        [TASK_VALUE_ATTEMPT] = number (arena, order->attempt),
        [TASK_VALUE_ATTEMPTS] = number (arena, order->spec.restart.attempts),
        [TASK_VALUE_ADDRESS] = place->address,
        [TASK_VALUE_PORT] = number (arena, place->port),
        [TASK_VALUE_ERROR_FILE] = arena_printf (arena, "%s" ERROR_FILE_ENDING, file),
        [TASK_VALUE_INTERFACE] = config->interface,
        [TASK_VALUE_THREADS] = number (arena, threads ? threads : 1),
        [TASK_VALUE_GPUS] =
            gpu_names_list_among (config->gpu_names, &place->gpus, out->visible_gpus, arena),
        [TASK_VALUE_PROCESSES] = number (arena, processes ? processes : gpus),
        [TASK_VALUE_DILOCO] = order->spec.diloco ? job_diloco_format_options (&order->spec, arena) : NULL,
        [TASK_VALUE_RESUMED] = order->spec.resume,
        [TASK_VALUE_GRACE] = number (arena, order->spec.stop.grace_ms / 1000),
    };
    put_table (order, values, true, arena, out);
    const char *python_path = put_machine (config, order, tells_rank, arena, out);
    /*  Triton believes the image's ld.so.cache, which may name a libcuda that is not there. */
    if (has_image (out) && resources->gpus)
        put (out, arena, "TRITON_LIBCUDA_PATH", IMAGE_DRIVER);
    for (size_t i = 0; i < order->spec.env.count; i++)
        if (tells_rank || !job_array_is_variable (&order->spec, order->spec.env.items[i].key))
            put (out, arena, order->spec.env.items[i].key, order->spec.env.items[i].value);
    put_secrets (order, arena, out);
    if (tls_flows_are_turned_off ())
        put (out, arena, TLS_FLOWS_VARIABLE, "0");
    put_python (config, arena, out);
    append_folder (out, arena, "PYTHONPATH", python_path);
    put_compile_caches (arena, out);
    if (has_image (out) && resources->gpus) {
        append_folder (out, arena, "LD_LIBRARY_PATH", IMAGE_DRIVER);
        append_folder (out, arena, "PATH", IMAGE_DRIVER);
    }
    if (tells_rank)
        put_table (order, values, false, arena, out);
}

void environment_make (const launch_config_t *config, const task_order_t *order, const char *file,
                       arena_t *arena, environment_t *out)
{
    put_all (config, order, file, true, arena, out);
}

/*  ---- requirements and setup ----------------------------------------------------------------- */

void environment_make_for_preparer (const launch_config_t *config, const task_order_t *order,
                                    const char *file, arena_t *arena, environment_t *out)
{
    put_all (config, order, file, false, arena, out);
    put (out, arena, "NEXUS_TASK_FILE", file); /* for orphans.h */
}

void environment_activate (environment_t *self, const char *variable, arena_t *arena)
{
    size_t size = strcspn (variable, "=");
    const char *name = arena_strndup (arena, variable, size), *value = variable + size + 1;
    const char *path = environment_get (self, "PATH");
    if (name && variable[size])
        put (self, arena, name,
             strcmp (name, "PATH") ? value : arena_printf (arena, "%s:%s", value, path));
}
