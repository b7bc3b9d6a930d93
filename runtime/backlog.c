#include "runtime/backlog.h"

#include "runtime/memory.h"

#include <assert.h>
#include <stdatomic.h>
#include <stdlib.h>

/*  The count is also the reference count: the owner adds OWNER, and no message has the size 0. */
struct backlog {
    atomic_size_t count;
};

enum { OWNER = 1 };

backlog_t *backlog_new (void)
{
    backlog_t *self = memory_new (sizeof *self);
    atomic_init (&self->count, OWNER);
    return self;
}

static void subtract (backlog_t **self_p, size_t count)
{
    backlog_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    if (atomic_fetch_sub (&self->count, count) == count)
        free (self);
}

void backlog_release (backlog_t **self_p)
{
    subtract (self_p, OWNER);
}

size_t backlog_bytes (const backlog_t *self)
{
    return atomic_load (&self->count) - OWNER;
}

void backlog_add (backlog_t *self, message_t *message)
{
    assert (!message->backlog && message->size);
    atomic_fetch_add (&self->count, message->size);
    message->backlog = self;
}

void backlog_remove (message_t *message)
{
    subtract (&message->backlog, message->size);
}
