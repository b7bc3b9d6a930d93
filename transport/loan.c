#include "transport/loan.h"

#include "runtime/memory.h"

#include <assert.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

typedef struct {
    pthread_mutex_t lock; /* for the payload's pointer, and the bytes there */
    const uint8_t *origin;
    void *copy;
} loan_t;

static void free_loan (void *context)
{
    loan_t *loan = context;
    pthread_mutex_destroy (&loan->lock);
    free (loan->copy);
    free (loan);
}

payload_t *loan_new (const void *data, size_t size)
{
    assert (size);
    loan_t *loan = memory_new (sizeof (*loan));
    *loan = (loan_t){.lock = PTHREAD_MUTEX_INITIALIZER, .origin = data};
    return payload_new (data, size, free_loan, loan);
}

bool payload_is_loan (const payload_t *payload)
{
    return payload->release == free_loan;
}

bool loan_is_in_use (const payload_t *self)
{
    return __atomic_load_n (&self->references, __ATOMIC_ACQUIRE) > 1;
}

void loan_end (payload_t **self_p)
{
    payload_t *self = *self_p;
    loan_t *loan = self->context;
    assert (payload_is_loan (self) && !loan->copy);
    if (loan_is_in_use (self)) {
        loan->copy = memcpy (memory_grow (NULL, self->size), self->data, self->size);
        pthread_mutex_lock (&loan->lock);
        self->data = loan->copy;
        pthread_mutex_unlock (&loan->lock);
    }
    payload_release (self_p);
}

const uint8_t *loan_origin (const payload_t *payload)
{
    return payload_is_loan (payload) ? ((loan_t *)payload->context)->origin : payload->data;
}

const uint8_t *loan_lock (const payload_t *payload, const uint8_t *at)
{
    if (!payload_is_loan (payload))
        return at;
    loan_t *loan = payload->context;
    const size_t offset = (uintptr_t)at - (uintptr_t)loan->origin;
    assert (offset < payload->size);
    pthread_mutex_lock (&loan->lock);
    return payload->data + offset;
}

void loan_unlock (const payload_t *payload)
{
    if (payload_is_loan (payload))
        pthread_mutex_unlock (&((loan_t *)payload->context)->lock);
}
