/*  gpus - the I/O actor that finds the GPUs of this worker and watches them */
#include "actors/agent/gpus.h"

#include "actors/agent/compiler_probe.h"
#include "actors/agent/cuda_probe.h"
#include "actors/agent/gpu_table.h"
#include "actors/agent/nvml_probe.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CHECK_MS = 10000, PROBE_AGAIN_MS = 60000 };

typedef struct {
    const gpus_args_t *args;
    bool has_driver;
    gpu_table_t table;
    self_query_t nvml, cuda;
    nvml_devices_t devices; /* of the last check */
    cuda_probe_t probe;     /* the last answer */
    arena_t probe_arena;
    bool is_probe_current; /* the devices are still the same */
    int64_t probe_due_ns;
    buffer_t sent;     /* the last gpu_states, encoded */
    char warning[500]; /* the last one that was logged */
    compiler_lack_t lack;
    bool can_compile;
} gpus_t;

static uint64_t count_allowed (const gpus_t *self)
{
    const gpus_args_t *args = self->args;
    return args->configured || (args->parts && args->part >= args->parts) ? args->configured
                                                                          : GPUS_MAX;
}

/*  position: among the visible GPUs. */
static bool is_own (const gpus_args_t *args, uint64_t position)
{
    return args->configured || !args->parts || position % args->parts == args->part;
}

/*  ---- what CUDA says ------------------------------------------------------------------------- */

/*  If CUDA does not work, it may do so later: at boot, services of the driver can start after the worker. */
static void run_probe (gpus_t *self, context_t *ctx)
{
    nexus_error_t error;
    cuda_probe_t probe;
    arena_reset (&self->probe_arena);
    self->probe = (cuda_probe_t){.lacks = ""};
    self->probe_due_ns = INT64_MAX;
    self->is_probe_current = true;
    if (!self->args->program || !count_allowed (self))
        return;
    if (self_query_ask (&self->cuda, SELF_QUERY_MS, SELF_QUERY_MS, &self->probe_arena, &probe,
                        &error) < 0) {
        log_warning (context_log (ctx), "cannot test whether ranks can use CUDA",
                     LOG_TEXT ("reason", error.text));
        return;
    }
    self->probe = probe;
    if (!probe.gpus.count)
        self->probe_due_ns = context_now (ctx) + MS_TO_NS (PROBE_AGAIN_MS);
}

static const char *find_lack (const gpus_t *self, const nvml_device_t *device)
{
    for (size_t i = 0; i < self->probe.gpus.count; i++)
        if (!strcmp (self->probe.gpus.items[i].uuid, device->gpu_uuid))
            return self->probe.gpus.items[i].lacks;
    return self->probe.lacks;
}

/*  Without an answer of CUDA, only a machine whose GPUs are all whole and healthy has a known order. */
static bool has_cuda_number (const gpus_t *self, const gpu_entry_t *entry)
{
    const cuda_probe_t *probe = &self->probe;
    if (self->is_probe_current && probe->gpus.count)
        return entry->number < probe->gpus.count &&
               !strcmp (probe->gpus.items[entry->number].uuid, entry->device.uuid);
    for (size_t i = 0; i < self->devices.count; i++)
        if (self->devices.items[i].fault[0] || self->devices.items[i].is_instance)
            return false;
    return entry->number == entry->device.index;
}

static void set_names (const gpus_t *self, arena_t *arena)
{
    gpu_name_t *names = arena_alloc (arena, (self->table.count + 1) * sizeof (*names));
    if (!names || !self->args->names)
        return;
    for (size_t i = 0; i < self->table.count; i++) {
        const gpu_entry_t *entry = &self->table.items[i];
        names[i] = (gpu_name_t){entry->number, .has_cuda_number = has_cuda_number (self, entry)};
        memcpy (names[i].uuid, entry->device.uuid, sizeof (names[i].uuid));
        memcpy (names[i].device, entry->device.file, sizeof (names[i].device));
    }
    bool has_lost = false;
    for (size_t i = 0; i < self->devices.count; i++) {
        const nvml_device_t *device = &self->devices.items[i];
        has_lost |= device->fault[0] && !device->file[0] && !device->is_forbidden;
    }
    gpu_names_set_lost (self->args->names, has_lost);
    gpu_names_set (self->args->names, names, self->table.count);
    gpu_names_set_usable (self->args->names, self->has_driver
                                                 ? gpu_table_count_usable (&self->table) > 0
                                                 : self->args->configured > 0);
}

/*  ---- what the worker offers ----------------------------------------------------------------- */

/*  Lists the GPUs that the driver knows, at most as many as configured. */
static void list_found (const gpus_t *self, arena_t *arena, gpu_states_t *out)
{
    uint64_t left = count_allowed (self), position = 0;
    out->gpus.items = arena_alloc (arena, (self->table.count + 1) * sizeof (gpu_t));
    for (size_t i = 0; out->gpus.items && left && i < self->table.count; i++) {
        const gpu_entry_t *entry = &self->table.items[i];
        if (!entry->is_visible || entry->is_replaced || !is_own (self->args, position++))
            continue;
        left -= !entry->device.is_forbidden;
        out->gpus.items[out->gpus.count++] = (gpu_t){.index = entry->number,
                                                     .name = entry->device.name,
                                                     .memory = entry->device.memory,
                                                     .fault = entry->device.fault,
                                                     .lacks = find_lack (self, &entry->device)};
    }
}

/*  Lists GPUs of which only the configuration speaks. */
static void list_configured (const gpus_t *self, arena_t *arena, gpu_states_t *out)
{
    out->gpus.items = arena_alloc (arena, (self->args->configured + 1) * sizeof (gpu_t));
    for (uint64_t i = 0; out->gpus.items && i < self->args->configured; i++)
        out->gpus.items[out->gpus.count++] =
            (gpu_t){.index = i, .name = "", .fault = "", .lacks = ""};
}

static void log_faults (context_t *ctx, const gpu_states_t *states)
{
    for (size_t i = 0; i < states->gpus.count; i++)
        if (*states->gpus.items[i].fault)
            log_warning (context_log (ctx), "a GPU is broken and gets no more ranks",
                         LOG_UINT ("gpu", states->gpus.items[i].index),
                         LOG_TEXT ("reason", states->gpus.items[i].fault));
}

/*  The table also has GPUs that no longer answer, so the figures come from the last list. */
static void send_samples (const gpus_t *self, context_t *ctx, const gpu_states_t *offered)
{
    ARRAY (gpu_sample_t) samples = {0};
    for (size_t i = 0, next = 0; i < self->table.count && next < offered->gpus.count; i++) {
        const gpu_entry_t *entry = &self->table.items[i];
        if (entry->number != offered->gpus.items[next].index)
            continue;
        next++;
        for (size_t k = 0; entry->device.uuid[0] && k < self->devices.count; k++)
            if (!strcmp (self->devices.items[k].uuid, entry->device.uuid))
                *array_add (&samples) = (gpu_sample_t){entry->number, self->devices.items[k].used};
    }
    const address_t to = address_local ("memory_watch", 0);
    if (self->has_driver)
        context_send (ctx, &to, &gpu_samples_record,
                      &(gpu_samples_t){{samples.items, samples.count}});
    array_free (&samples);
}

/*  Tells the agent, if something has changed. */
static void publish (gpus_t *self, context_t *ctx)
{
    gpu_states_t states = {.gpus = {NULL, 0}};
    buffer_t bytes = {0};
    arena_t arena;
    arena_init (&arena, 1 << 20, NULL, 0);
    set_names (self, &arena);
    if (self->has_driver)
        list_found (self, &arena, &states);
    else
        list_configured (self, &arena, &states);
    send_samples (self, ctx, &states);
    record_encode (&gpu_states_record, &states, &bytes);
    if (bytes.size != self->sent.size || memcmp (bytes.data, self->sent.data, bytes.size) != 0) {
        address_t agent = address_local ("agent", 0);
        context_send (ctx, &agent, &gpu_states_record, &states);
        log_faults (ctx, &states);
        buffer_free (&self->sent);
        self->sent = bytes;
    } else
        buffer_free (&bytes);
    arena_reset (&arena);
}

/*  ---- checks --------------------------------------------------------------------------------- */

static bool are_same (const nvml_devices_t *a, const nvml_devices_t *b)
{
    bool same = a->count == b->count;
    for (size_t i = 0; same && i < a->count; i++)
        same = !strcmp (a->items[i].uuid, b->items[i].uuid) &&
               !strcmp (a->items[i].fault, b->items[i].fault);
    return same;
}

static void warn_once (gpus_t *self, context_t *ctx, const char *reason)
{
    if (*reason && strcmp (self->warning, reason) != 0)
        log_warning (context_log (ctx), "this worker offers no GPUs", LOG_TEXT ("reason", reason));
    snprintf (self->warning, sizeof (self->warning), "%s", reason);
}

/*  Returns whether the worker's own CUDA_VISIBLE_DEVICES is meant to name GPUs, and names none. */
static bool hides_all (const gpus_t *self, const char *visible)
{
    bool hides = visible && *visible && self->table.count;
    for (size_t i = 0; i < self->table.count; i++)
        hides &= !self->table.items[i].is_visible;
    return hides;
}

/*  Returns false if the driver has not answered yet. */
static bool read_devices (gpus_t *self, context_t *ctx)
{
    nexus_error_t error = {NEXUS_OK, ""};
    nvml_devices_t devices = {0};
    const char *visible = getenv ("CUDA_VISIBLE_DEVICES");
    int rc = nvml_probe_list (
        &self->nvml, self->args->limit_ms ? self->args->limit_ms : SELF_QUERY_MS, &devices, &error);
    if (rc == 0)
        return false;
    self->has_driver |= error.code != NEXUS_NOT_FOUND;
    gpu_table_update (&self->table, &devices, visible,
                      rc < 0 ? error.text : "the NVIDIA driver does not list it any more");
    if (!are_same (&devices, &self->devices)) {
        self->is_probe_current = false;
        self->probe_due_ns = 0;
    }
    array_free (&self->devices);
    self->devices = devices;
    if (rc > 0 && hides_all (self, visible))
        nexus_error_set (&error, NEXUS_INVALID,
                         "its CUDA_VISIBLE_DEVICES (%.200s) names none that nvidia-smi -L lists",
                         visible);
    warn_once (self, ctx, self->has_driver ? error.text : "");
    return true;
}

static void check_compiler (gpus_t *self, context_t *ctx)
{
    const bool has_gpus = count_allowed (self) &&
                          (self->has_driver ? gpu_table_count_usable (&self->table) : self->args->configured);
    if (self->can_compile || !has_gpus || !self->args->package)
        return;
    const compiler_lack_t lack = compiler_probe_run (self->args->package, self->args->variables);
    self->can_compile = !*lack.text;
    if (self->can_compile && *self->lack.text)
        log_info (context_log (ctx), COMPILER_RETURN);
    else if (strcmp (lack.text, self->lack.text) != 0)
        log_warning (context_log (ctx), COMPILER_LACKS, LOG_TEXT ("reason", lack.text));
    self->lack = lack;
}

static void check (gpus_t *self, context_t *ctx)
{
    if (!read_devices (self, ctx)) {
        context_after (ctx, 0, 0); /* between two waits, the worker can stop this actor */
        return;
    }
    if (self->devices.count && context_now (ctx) >= self->probe_due_ns) {
        if (self->sent.size) /* a broken GPU must not wait for the probe; the first ranks must */
            publish (self, ctx);
        run_probe (self, ctx);
    }
    /*  The greeting waits for GPUs that must be found. Those that are only configured are offered at once. */
    const bool is_for_greeting = !self->sent.size && self->has_driver;
    if (is_for_greeting)
        check_compiler (self, ctx);
    publish (self, ctx);
    if (!is_for_greeting)
        check_compiler (self, ctx);
    context_after (ctx, MS_TO_NS (CHECK_MS), 0);
}

static int gpus_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    gpus_t *self = state;
    self->args = args;
    self->nvml = nvml_probe_query (self->args->program);
    self->cuda = cuda_probe_query (self->args->program);
    self->probe.lacks = "";
    arena_init (&self->probe_arena, 0, NULL, 0);
    context_after (ctx, 0, 0);
    return 0;
}

/*  Does nothing: this actor gets no messages, but the host requires the function. */
static void gpus_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state, (void)ctx, (void)message;
}

static void gpus_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    check (state, ctx);
}

static void gpus_stop (void *state, context_t *ctx)
{
    gpus_t *self = state;
    (void)ctx;
    self_query_cancel (&self->nvml);
    array_free (&self->table);
    array_free (&self->devices);
    arena_reset (&self->probe_arena);
    buffer_free (&self->sent);
}

const behaviour_t gpus_behaviour = {
    .name = "gpus",
    .state_size = sizeof (gpus_t),
    .start = gpus_start,
    .receive = gpus_receive,
    .timer = gpus_timer,
    .stop = gpus_stop,
};
