#include "storage/state_store.h"

#include "storage/checkpoint.h"
#include "storage/disk_room.h"
#include "storage/little_endian.h"
#include "storage/tree.h"
#include "storage/spill.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

enum { NAME_BYTES = 64, ITEM_HEADER = 12, HEAD_MAX = 1 << 16, KEEP = 2, DAY_S = 86400 };
/*  What one item may have: a chunk of parameters, the state of an optimizer, a residual. */
#define DATA_MAX       (UINT64_C (1) << 30)
#define RESIDENT_BYTES (UINT64_C (16) << 20) /* of a state that is read; the rest is spilled */
#define ALL            UINT64_MAX            /* the number of a file that stands for all numbers */

struct state_file {
    state_store_t *store;
    char name[NAME_BYTES];
    uint64_t number;
    /*  The lock protects the rest. */
    bool reads, deletes, saves; /* what the thread must do, in this order */
    bool was_read;              /* or is being read */
    bool busy;                  /* the thread uses this file */
    bool closed;
    bool deleted; /* nothing is saved any more */
    state_t read; /* what was read */
    state_t next; /* what is saved next */
};

struct state_store {
    char *dir;
    log_t *log;
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    ARRAY (state_file_t *) files;
    ARRAY (char *) old;     /* names that were there at the start, and were not opened since */
    struct timespec old_at; /* when they are deleted */
    bool ending;
};

void state_free (state_t *self)
{
    for (size_t i = 0; i < self->items.count; i++) {
        state_item_t *item = &self->items.items[i];
        payload_release (&item->head);
        for (size_t k = 0; k < STATE_PARTS; k++)
            payload_release (&item->parts[k]);
    }
    array_free (&self->items);
}

/*  ---- writing -------------------------------------------------------------------------------- */

static uint64_t data_size (const state_item_t *item)
{
    uint64_t size = 0;
    for (size_t k = 0; k < STATE_PARTS; k++)
        size += item->parts[k] ? item->parts[k]->size : 0;
    return size;
}

static int write_part (checkpoint_writer_t *writer, payload_t *part, nexus_error_t *error)
{
    payload_t *data = spill_load (part, error);
    int rc = data ? checkpoint_write (writer, data->data, data->size, error) : -1;
    payload_release (&data);
    return rc;
}

static int write_item (checkpoint_writer_t *writer, const state_item_t *item, nexus_error_t *error)
{
    uint8_t header[ITEM_HEADER];
    put_u32 (header, (uint32_t)item->head->size);
    put_u64 (header + 4, data_size (item));
    int rc = checkpoint_write (writer, header, sizeof (header), error);
    if (rc == 0)
        rc = checkpoint_write (writer, item->head->data, item->head->size, error);
    for (size_t k = 0; k < STATE_PARTS && rc == 0; k++)
        if (item->parts[k])
            rc = write_part (writer, item->parts[k], error);
    return rc;
}

/*  Returns the number of the next file: one more than the newest one has. */
static int find_sequence (const char *dir, uint64_t number, uint64_t *ret_sequence,
                          nexus_error_t *error)
{
    arena_t arena;
    uint64_t *steps = NULL;
    arena_init (&arena, 0, NULL, 0);
    int64_t count = checkpoint_list (dir, number, &arena, &steps, error);
    *ret_sequence = count > 0 ? steps[count - 1] + 1 : 1;
    arena_reset (&arena);
    return count < 0 ? -1 : 0;
}

static int write_state (const state_file_t *file, const char *dir, const state_t *state,
                        nexus_error_t *error)
{
    uint64_t sequence, size = 0;
    for (size_t i = 0; i < state->items.count; i++)
        size += data_size (&state->items.items[i]);
    if (disk_room_check (file->store->dir, size, DISK_ROOM_MASTER, error) < 0 ||
        find_sequence (dir, file->number, &sequence, error) < 0)
        return -1;
    checkpoint_writer_t *writer =
        checkpoint_create (dir, file->name, file->number, sequence, error);
    if (!writer)
        return -1;
    for (size_t i = 0; i < state->items.count; i++)
        if (write_item (writer, &state->items.items[i], error) < 0) {
            checkpoint_cancel (&writer);
            return -1;
        }
    if (checkpoint_commit (&writer, error) < 0)
        return -1;
    return checkpoint_prune (dir, file->number, KEEP, error) < 0 ? -1 : 0;
}

/*  ---- reading -------------------------------------------------------------------------------- */

static payload_t *read_payload (checkpoint_reader_t *reader, uint64_t size, nexus_error_t *error)
{
    uint8_t *data;
    payload_t *payload = payload_alloc ((size_t)size, &data);
    int64_t got = checkpoint_read (reader, data, (size_t)size, error);
    if (got >= 0 && (uint64_t)got < size)
        nexus_error_set (error, NEXUS_CORRUPT, "an item is longer than the file");
    if (got < 0 || (uint64_t)got < size)
        payload_release (&payload);
    return payload;
}

/*  The hash of the file is correct, so a wrong size can only come from a faulty program. */
static int read_items (checkpoint_reader_t *reader, spill_t *spill, state_t *state,
                       nexus_error_t *error)
{
    uint8_t header[ITEM_HEADER];
    int64_t got;
    uint64_t total = 0;
    while ((got = checkpoint_read (reader, header, sizeof (header), error)) == sizeof (header)) {
        uint64_t head = get_u32 (header), size = get_u64 (header + 4);
        if (head > HEAD_MAX || size > DATA_MAX)
            return nexus_error_set (error, NEXUS_CORRUPT, "an item has an impossible size");
        state_item_t *item = array_add (&state->items);
        item->head = read_payload (reader, head, error);
        item->parts[0] = item->head ? read_payload (reader, size, error) : NULL;
        if (!item->parts[0])
            return -1;
        total += size;
        if (size && total > RESIDENT_BYTES)
            (void)spill_write (spill, &item->parts[0], NULL); /* else it stays in memory */
    }
    return got == 0 ? 0 : -1;
}

static int read_state (const state_file_t *file, const char *dir, state_t *state,
                       nexus_error_t *error)
{
    checkpoint_reader_t *reader = checkpoint_open_newest (dir, file->name, file->number, error);
    if (!reader)
        return error->code == NEXUS_NOT_FOUND ? 0 : -1;
    spill_t *spill = spill_new (file->store->dir);
    int rc = read_items (reader, spill, state, error);
    spill_destroy (&spill);
    checkpoint_close (&reader);
    if (rc < 0)
        state_free (state);
    return rc;
}

/*  ---- deleting ------------------------------------------------------------------------------- */

static int delete_state (const state_file_t *file, const char *dir, nexus_error_t *error)
{
    if (file->number == ALL)
        return tree_remove (dir, error);
    int rc = checkpoint_delete (dir, file->number, error);
    (void)rmdir (dir); /* fails if it has files of other numbers */
    return rc;
}

static void list_old (state_store_t *self)
{
    DIR *items = opendir (self->dir);
    const struct dirent *item;
    while (items && (item = readdir (items)))
        if (item->d_name[0] != '.')
            *array_add (&self->old) = memory_copy_text (item->d_name);
    if (items)
        closedir (items);
    clock_gettime (CLOCK_MONOTONIC, &self->old_at);
    self->old_at.tv_sec += DAY_S;
}

static void forget_old (state_store_t *self, const char *name)
{
    for (size_t i = self->old.count; i > 0; i--)
        if (!name || strcmp (self->old.items[i - 1], name) == 0) {
            free (self->old.items[i - 1]);
            array_remove (&self->old, i - 1);
        }
}

static state_file_t *add_file (state_store_t *self, const char *name, uint64_t number)
{
    state_file_t *file = memory_new (sizeof (*file));
    file->store = self;
    file->number = number;
    snprintf (file->name, sizeof (file->name), "%s", name);
    *array_add (&self->files) = file;
    forget_old (self, name);
    return file;
}

/*  The thread takes files in this order, so what is saved later under one of the names stays. */
static void delete_old (state_store_t *self)
{
    while (self->old.count) {
        state_file_t *file = add_file (self, self->old.items[0], ALL);
        file->deletes = file->closed = true;
    }
}

/*  ---- the thread ----------------------------------------------------------------------------- */

static void free_file (state_file_t *file)
{
    state_free (&file->read);
    state_free (&file->next);
    free (file);
}

/*  Returns the first file with something to do. Frees those that are closed and done. */
static state_file_t *find_work (state_store_t *self)
{
    for (size_t i = 0; i < self->files.count;) {
        state_file_t *file = self->files.items[i];
        if (file->reads || file->deletes || file->saves)
            return file;
        if (file->closed) {
            free_file (file);
            array_remove (&self->files, i);
        } else
            i++;
    }
    return NULL;
}

static void report (const state_file_t *file, int rc, const char *what, const nexus_error_t *error)
{
    if (rc < 0)
        log_error (file->store->log, what, LOG_TEXT ("job", file->name),
                   LOG_UINT ("part", file->number), LOG_TEXT ("reason", error->text));
}

/*  Does one thing for a file. Called with the lock, and releases it meanwhile. */
static void work (state_store_t *self, state_file_t *file)
{
    char dir[PATH_MAX];
    nexus_error_t error = {0};
    state_t state = {0};
    bool reads = file->reads, deletes = !reads && file->deletes;
    if (!reads && !deletes) {
        state = file->next;
        file->next = (state_t){0};
        file->saves = false;
    }
    file->busy = true;
    pthread_mutex_unlock (&self->lock);
    snprintf (dir, sizeof (dir), "%s/%s", self->dir, file->name);
    if (reads)
        report (file, read_state (file, dir, &state, &error), "cannot read a saved state", &error);
    else if (deletes)
        report (file, delete_state (file, dir, &error), "cannot delete a saved state", &error);
    else {
        report (file, write_state (file, dir, &state, &error), "cannot save a state", &error);
        state_free (&state);
    }
    pthread_mutex_lock (&self->lock);
    file->busy = false;
    if (reads) {
        file->read = state;
        file->reads = false;
    } else if (deletes)
        file->deletes = false;
}

static void *run (void *arg)
{
    state_store_t *self = arg;
    pthread_mutex_lock (&self->lock);
    for (;;) {
        state_file_t *file = find_work (self);
        if (file) {
            work (self, file);
            continue;
        }
        if (self->ending)
            break;
        if (!self->old.count) {
            pthread_cond_wait (&self->changed, &self->lock);
            continue;
        }
        if (pthread_cond_timedwait (&self->changed, &self->lock, &self->old_at) == ETIMEDOUT)
            delete_old (self);
    }
    pthread_mutex_unlock (&self->lock);
    return NULL;
}

/*  ---- the store ------------------------------------------------------------------------------ */

static void free_store (state_store_t *self)
{
    forget_old (self, NULL);
    array_free (&self->old);
    array_free (&self->files);
    pthread_cond_destroy (&self->changed);
    pthread_mutex_destroy (&self->lock);
    free (self->dir);
    free (self);
}

state_store_t *state_store_new (const char *dir, log_t *log, nexus_error_t *error)
{
    state_store_t *self = memory_new (sizeof (*self));
    pthread_condattr_t attributes;
    pthread_condattr_init (&attributes);
    pthread_condattr_setclock (&attributes, CLOCK_MONOTONIC);
    pthread_mutex_init (&self->lock, NULL);
    pthread_cond_init (&self->changed, &attributes);
    pthread_condattr_destroy (&attributes);
    self->dir = memory_copy_text (dir);
    self->log = log;
    list_old (self);
    int code = pthread_create (&self->thread, NULL, run, self);
    if (code) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "cannot start the thread that saves states: %s",
                         strerror (code));
        free_store (self);
        return NULL;
    }
    pthread_setname_np (self->thread, "states");
    return self;
}

void state_store_destroy (state_store_t **self_p)
{
    state_store_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    pthread_mutex_lock (&self->lock);
    self->ending = true;
    pthread_cond_signal (&self->changed);
    pthread_mutex_unlock (&self->lock);
    pthread_join (self->thread, NULL);
    for (size_t i = 0; i < self->files.count; i++)
        free_file (self->files.items[i]); /* their owners did not stop in time */
    free_store (self);
}

/*  ---- files ---------------------------------------------------------------------------------- */

/*  The name becomes that of a folder. */
static bool is_good (const char *name)
{
    size_t size = strspn (name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-");
    return size && size < NAME_BYTES && !name[size];
}

state_file_t *state_file_open (state_store_t *store, const char *name, uint64_t number)
{
    if (!is_good (name))
        return NULL;
    pthread_mutex_lock (&store->lock);
    state_file_t *self = add_file (store, name, number);
    pthread_mutex_unlock (&store->lock);
    return self;
}

bool state_file_read (state_file_t *self, state_t *ret_state)
{
    pthread_mutex_lock (&self->store->lock);
    if (!self->was_read) {
        self->was_read = self->reads = true;
        pthread_cond_signal (&self->store->changed);
    }
    bool done = !self->reads;
    if (done) {
        *ret_state = self->read;
        self->read = (state_t){0};
    }
    pthread_mutex_unlock (&self->store->lock);
    return done;
}

void state_file_save (state_file_t *self, state_t *state)
{
    pthread_mutex_lock (&self->store->lock);
    state_t dropped = self->deleted ? *state : self->next;
    if (!self->deleted) {
        self->next = *state;
        self->saves = true;
        pthread_cond_signal (&self->store->changed);
    }
    pthread_mutex_unlock (&self->store->lock);
    *state = (state_t){0};
    state_free (&dropped);
}

void state_file_close (state_file_t **self_p)
{
    state_file_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    state_store_t *store = self->store;
    pthread_mutex_lock (&store->lock);
    self->closed = true;
    self->reads &= self->busy;
    pthread_cond_signal (&store->changed);
    pthread_mutex_unlock (&store->lock);
}

void state_store_delete (state_store_t *self, const char *name, uint64_t number)
{
    if (!is_good (name))
        return;
    pthread_mutex_lock (&self->lock);
    for (size_t i = 0; i < self->files.count; i++) {
        state_file_t *file = self->files.items[i];
        if (file->number != number || strcmp (file->name, name) != 0)
            continue;
        file->deleted = true;
        file->saves = false;
        state_free (&file->next);
    }
    state_file_t *file = add_file (self, name, number);
    file->deletes = file->closed = true;
    pthread_cond_signal (&self->changed);
    pthread_mutex_unlock (&self->lock);
}
