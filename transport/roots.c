/*  roots - the root keys that a master has, and which of them the cluster trusts */
#include "transport/roots.h"

#include "runtime/array.h"
#include "runtime/memory.h"

#include <assert.h>
#include <pthread.h>
#include <stdlib.h>

struct roots {
    pthread_mutex_t *lock; /* a pointer, so that readers can take a const object */
    ARRAY (cluster_root_t *) all; /* each has memory of its own, so that it never moves */
    const cluster_root_t *trusted[ROOTS_TRUSTED_MAX];
    size_t trusted_count;
    uint64_t generation;
};

static const cluster_root_t *find_locked (const roots_t *self, const record_key_t *public_key)
{
    for (size_t i = 0; i < self->all.count; i++)
        if (record_key_equal (&self->all.items[i]->public_key, public_key))
            return self->all.items[i];
    return NULL;
}

roots_t *roots_new (const cluster_root_t *root)
{
    roots_t *self = memory_new (sizeof (*self));
    self->lock = memory_new (sizeof (pthread_mutex_t));
    pthread_mutex_init (self->lock, NULL);
    roots_add (self, root);
    roots_trust (self, &root->public_key, 1);
    return self;
}

void roots_destroy (roots_t **self_p)
{
    roots_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    for (size_t i = 0; i < self->all.count; i++) {
        cluster_root_wipe (self->all.items[i]);
        free (self->all.items[i]);
    }
    array_free (&self->all);
    pthread_mutex_destroy (self->lock);
    free (self->lock);
    free (self);
}

const cluster_root_t *roots_current (const roots_t *self)
{
    const cluster_root_t *trusted[ROOTS_TRUSTED_MAX];
    return trusted[roots_trusted (self, trusted) - 1];
}

size_t roots_trusted (const roots_t *self, const cluster_root_t *ret_roots[ROOTS_TRUSTED_MAX])
{
    pthread_mutex_lock (self->lock);
    size_t count = self->trusted_count;
    for (size_t i = 0; i < ROOTS_TRUSTED_MAX; i++)
        ret_roots[i] = self->trusted[i];
    pthread_mutex_unlock (self->lock);
    assert (count > 0);
    return count;
}

const cluster_root_t *roots_find (const roots_t *self, const record_key_t *public_key)
{
    pthread_mutex_lock (self->lock);
    const cluster_root_t *root = find_locked (self, public_key);
    pthread_mutex_unlock (self->lock);
    return root;
}

const cluster_root_t *roots_at (const roots_t *self, size_t i)
{
    pthread_mutex_lock (self->lock);
    const cluster_root_t *root = i < self->all.count ? self->all.items[i] : NULL;
    pthread_mutex_unlock (self->lock);
    return root;
}

uint64_t roots_generation (const roots_t *self)
{
    pthread_mutex_lock (self->lock);
    uint64_t generation = self->generation;
    pthread_mutex_unlock (self->lock);
    return generation;
}

void roots_add (roots_t *self, const cluster_root_t *root)
{
    pthread_mutex_lock (self->lock);
    if (!find_locked (self, &root->public_key)) {
        cluster_root_t *copy = memory_new (sizeof (*copy));
        *copy = *root;
        *array_add (&self->all) = copy;
    }
    pthread_mutex_unlock (self->lock);
}

void roots_trust (roots_t *self, const record_key_t *public_keys, size_t count)
{
    assert (count <= ROOTS_TRUSTED_MAX);
    const cluster_root_t *trusted[ROOTS_TRUSTED_MAX] = {NULL};
    size_t found = 0;
    bool changed = false;
    pthread_mutex_lock (self->lock);
    for (size_t i = 0; i < count; i++) {
        trusted[found] = find_locked (self, &public_keys[i]);
        found += trusted[found] != NULL;
    }
    for (size_t i = 0; found && i < ROOTS_TRUSTED_MAX; i++) {
        changed |= self->trusted[i] != trusted[i];
        self->trusted[i] = trusted[i];
    }
    if (changed) {
        self->trusted_count = found;
        self->generation++;
    }
    pthread_mutex_unlock (self->lock);
}
