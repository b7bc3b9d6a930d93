/*  gpu_names - what CUDA calls the GPUs of this worker */
#include "actors/protocol/gpu_names.h"

#include "runtime/array.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <time.h>

enum { FIRST_TABLE_SECONDS = 5 };

struct gpu_names {
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool is_set;
    atomic_bool has_usable, has_lost;
    ARRAY (gpu_name_t) names;
};

gpu_names_t *gpu_names_new (void)
{
    gpu_names_t *self = memory_new (sizeof (*self));
    pthread_condattr_t clock;
    pthread_mutex_init (&self->lock, NULL);
    pthread_condattr_init (&clock);
    pthread_condattr_setclock (&clock, CLOCK_MONOTONIC);
    pthread_cond_init (&self->changed, &clock);
    pthread_condattr_destroy (&clock);
    return self;
}

void gpu_names_destroy (gpu_names_t **self_p)
{
    gpu_names_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    pthread_cond_destroy (&self->changed);
    pthread_mutex_destroy (&self->lock);
    array_free (&self->names);
    free (self);
}

void gpu_names_set (gpu_names_t *self, const gpu_name_t *names, size_t count)
{
    pthread_mutex_lock (&self->lock);
    self->names.count = 0;
    for (size_t i = 0; i < count; i++)
        *array_add (&self->names) = names[i];
    self->is_set = true;
    pthread_cond_broadcast (&self->changed);
    pthread_mutex_unlock (&self->lock);
}

static const gpu_name_t *find_name (const gpu_names_t *self, int64_t number)
{
    for (size_t i = 0; self && i < self->names.count; i++)
        if (self->names.items[i].number == (uint64_t)number && self->names.items[i].uuid[0])
            return &self->names.items[i];
    return NULL;
}

static int64_t find_position (int64_t number, const record_ints_t *visible)
{
    int64_t position = 0;
    for (size_t i = 0; visible && i < visible->count; i++) {
        size_t first = 0;
        while (visible->items[first] != visible->items[i])
            first++;
        position += first == i && visible->items[i] < number;
    }
    return visible ? position : number;
}

/*  PyTorch does not accept numbers and UUIDs in one list. A position depends on all visible GPUs. */
static const char *join_names (const gpu_names_t *self, const record_ints_t *gpus,
                               const record_ints_t *visible, arena_t *arena)
{
    const record_ints_t *counted = visible ? visible : gpus;
    const char *text = "";
    bool needs_uuids = false;
    for (size_t i = 0; i < counted->count; i++) {
        const gpu_name_t *name = find_name (self, counted->items[i]);
        needs_uuids |= name && !name->has_cuda_number;
    }
    for (size_t i = 0; i < gpus->count && text; i++) {
        const gpu_name_t *name = needs_uuids ? find_name (self, gpus->items[i]) : NULL;
        const char *comma = i ? "," : "";
        text = name ? arena_printf (arena, "%s%s%s", text, comma, name->uuid)
                    : arena_printf (arena, "%s%s%" PRId64, text, comma,
                                    find_position (gpus->items[i], visible));
    }
    return text;
}

static void lock_when_set (gpu_names_t *self)
{
    struct timespec until;
    clock_gettime (CLOCK_MONOTONIC, &until);
    until.tv_sec += FIRST_TABLE_SECONDS;
    pthread_mutex_lock (&self->lock);
    for (int rc = 0; !self->is_set && !rc;)
        rc = pthread_cond_timedwait (&self->changed, &self->lock, &until);
}

const char *gpu_names_list_among (gpu_names_t *self, const record_ints_t *gpus,
                                  const record_ints_t *visible, arena_t *arena)
{
    if (!self || !gpus->count)
        return join_names (NULL, gpus, visible, arena);
    lock_when_set (self);
    const char *text = join_names (self, gpus, visible, arena);
    pthread_mutex_unlock (&self->lock);
    return text;
}

static bool add_device (record_strings_t *files, const gpu_name_t *name, arena_t *arena)
{
    if (!name || !name->device[0])
        return false;
    if (record_strings_has (files, name->device))
        return true;
    return (files->items[files->count++] = arena_strdup (arena, name->device)) != NULL;
}

record_strings_t gpu_names_devices (gpu_names_t *self, const record_ints_t *gpus, arena_t *arena,
                                    bool *ret_known)
{
    const record_strings_t none = {NULL, 0};
    *ret_known = !gpus->count;
    if (!self || !gpus->count)
        return none;
    record_strings_t files = {arena_alloc (arena, gpus->count * sizeof (*files.items)), 0};
    bool known = files.items != NULL;
    lock_when_set (self);
    for (size_t i = 0; known && i < gpus->count; i++)
        known = add_device (&files, find_name (self, gpus->items[i]), arena);
    pthread_mutex_unlock (&self->lock);
    *ret_known = known;
    return known ? files : none;
}

void gpu_names_set_usable (gpu_names_t *self, bool any)
{
    atomic_store (&self->has_usable, any);
}

bool gpu_names_has_usable (const gpu_names_t *self)
{
    return atomic_load (&self->has_usable);
}

void gpu_names_set_lost (gpu_names_t *self, bool any)
{
    atomic_store (&self->has_lost, any);
}

bool gpu_names_has_lost (const gpu_names_t *self)
{
    return self && atomic_load (&self->has_lost);
}
