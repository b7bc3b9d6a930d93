/*  tables_journal - the keys that the last commits have written, in memory */
#include "storage/tables_journal.h"

#include <pthread.h>

/*  A key follows its table (1 byte) and its size (2 bytes). */
enum { HEAD = 3, HALF_BYTES = 2 << 20 };

/*  A process has few sets of tables, and holds the lock only to copy keys. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

void tables_journal_free (tables_journal_t *self)
{
    buffer_free (&self->halves[0]);
    buffer_free (&self->halves[1]);
    self->begin = self->end;
}

void tables_journal_watch (tables_journal_t *self, uint64_t tables)
{
    pthread_mutex_lock (&lock);
    if (tables & ~self->watched)
        tables_journal_free (self);
    self->watched |= tables;
    pthread_mutex_unlock (&lock);
}

tables_notes_t tables_journal_begin (tables_journal_t *self)
{
    pthread_mutex_lock (&lock);
    const tables_notes_t notes = {self->watched, self->committed, {.limit = HALF_BYTES}};
    pthread_mutex_unlock (&lock);
    return notes;
}

void tables_journal_note (tables_notes_t *notes, size_t table, slice_t key)
{
    if (table >= 64 || !(notes->watched >> table & 1U))
        return;
    const uint8_t head[HEAD] = {(uint8_t)table, (uint8_t)(key.size >> 8U), (uint8_t)key.size};
    buffer_append (&notes->keys, head, sizeof (head));
    buffer_append (&notes->keys, key.data, key.size);
}

static void append (tables_journal_t *self, const buffer_t *keys)
{
    if (self->halves[1].size + keys->size > HALF_BYTES) {
        self->begin += self->halves[0].size;
        buffer_free (&self->halves[0]);
        self->halves[0] = self->halves[1];
        self->halves[1] = (buffer_t){.size = 0};
    }
    if (keys->size)
        buffer_append (&self->halves[1], keys->data, keys->size);
    self->end += keys->size;
}

uint64_t tables_journal_add (tables_journal_t *self, tables_notes_t *notes)
{
    pthread_mutex_lock (&lock);
    const bool is_complete =
        notes && notes->watched && notes->watched == self->watched && !notes->keys.failed;
    if (is_complete)
        append (self, &notes->keys);
    if (!is_complete || self->halves[1].failed) {
        self->end++; /* no reader has this position yet */
        tables_journal_free (self);
    }
    const uint64_t end = self->end;
    pthread_mutex_unlock (&lock);
    if (notes)
        buffer_free (&notes->keys);
    return end;
}

void tables_journal_commit (tables_journal_t *self, uint64_t end)
{
    pthread_mutex_lock (&lock);
    if (end > self->committed)
        self->committed = end;
    pthread_mutex_unlock (&lock);
}

bool tables_journal_each (tables_journal_t *self, uint64_t position, tables_change_fn *visit,
                          void *context)
{
    buffer_t keys = {.size = 0};
    pthread_mutex_lock (&lock);
    const bool is_known = position >= self->begin && position <= self->end;
    for (size_t i = 0, skip = is_known ? position - self->begin : 0; is_known && i < 2; i++) {
        const buffer_t *half = &self->halves[i];
        if (skip < half->size)
            buffer_append (&keys, half->data + skip, half->size - skip);
        skip = skip < half->size ? 0 : skip - half->size;
    }
    pthread_mutex_unlock (&lock);
    const bool is_complete = is_known && !keys.failed;
    for (size_t at = 0; at < keys.size;) {
        const uint8_t *head = keys.data + at;
        const slice_t key = {head + HEAD, (size_t)head[1] << 8U | head[2]};
        visit (context, head[0], key);
        at += HEAD + key.size;
    }
    buffer_free (&keys);
    return is_complete;
}
