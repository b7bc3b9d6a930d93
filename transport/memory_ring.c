#include "transport/memory_ring.h"

#include "runtime/array.h"

#include <assert.h>
#include <stdalign.h>
#include <stdatomic.h>

enum { CAPACITY = 128 << 10, LOANS_MAX = 4096, DATA_ALIGNMENT = 8 };

/*  Counters only grow. Those that change at different times have their own cache lines. */
typedef struct {
    alignas (64) _Atomic uint64_t written; /* bytes of entries */
    alignas (64) _Atomic uint64_t read;    /* bytes of the other side's entries */
    _Atomic uint64_t borrowed;             /* bytes of the loans in them */
    _Atomic uint64_t returned;             /* items of returns */
    alignas (64) _Atomic uint64_t sleeps;  /* odd: the process sleeps */
    _Atomic uint32_t blocked;              /* it waits for room */
    _Atomic uint32_t state;
    alignas (64) _Atomic uint16_t returns[LOANS_MAX]; /* cannot overflow: there are no more loans */
    uint8_t entries[CAPACITY];
} side_t;
_Static_assert(sizeof (side_t) <= MEMORY_RING_BYTES, "room for a side");

/*  The note follows, and then short data. */
typedef struct {
    uint64_t place; /* 0: the data is short */
    uint32_t size;
    uint16_t note_size;
    uint16_t loan; /* with MUST_COPY */
} entry_t;
_Static_assert(CAPACITY / sizeof (entry_t) <= MEMORY_RING_ENTRIES_MAX, "as the header says");

enum {
    MUST_COPY = 0x8000,
    ENTRY_MAX = sizeof (entry_t) + MEMORY_RING_NOTE_MAX + MEMORY_RING_SHORT_MAX
};

/*  It has its own copy of each counter, because other processes of the same user can write to a side. */
struct memory_ring {
    size_t references; /* the owner, and each loan that this process has */
    payload_t *own_memory, *other_memory;
    side_t *own;
    const side_t *other; /* NULL: not connected */
    bool damaged, blocked, has_written, has_read;
    uint64_t sleeps, woken; /* woken: the other side's sleep that was ended last */

    size_t window;
    uint64_t written, lent, collected;
    ARRAY (payload_t *) loans; /* NULL: free */
    ARRAY (uint16_t) free_loans;
    size_t loan_bytes;

    uint64_t read, borrowed, returned;
    entry_t entry; /* of the last peek */
    alignas (8) uint8_t note[MEMORY_RING_NOTE_MAX];
};

memory_ring_t *memory_ring_new (payload_t **side_p, size_t window)
{
    memory_ring_t *self = memory_new (sizeof (*self));
    assert ((*side_p)->size >= MEMORY_RING_BYTES);
    self->references = 1;
    self->window = window;
    self->own_memory = *side_p;
    *side_p = NULL;
    self->own = (side_t *)self->own_memory->data;
    memset (self->own, 0, offsetof (side_t, returns));
    return self;
}

static void release_ring (memory_ring_t *self)
{
    if (--self->references)
        return;
    payload_release (&self->own_memory);
    free (self);
}

void memory_ring_destroy (memory_ring_t **self_p)
{
    memory_ring_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    memory_ring_close (self);
    for (size_t i = 0; i < self->loans.count; i++)
        payload_release (&self->loans.items[i]);
    array_free (&self->loans);
    array_free (&self->free_loans);
    release_ring (self);
}

static bool is_within (const payload_t *memory, uint64_t place, size_t size, size_t alignment)
{
    return place <= memory->size && size <= memory->size - place &&
           (uintptr_t)(memory->data + place) % alignment == 0;
}

int memory_ring_open (memory_ring_t *self, payload_t *memory, uint64_t place)
{
    assert (!self->other);
    if (!is_within (memory, place, MEMORY_RING_BYTES, MEMORY_RING_ALIGNMENT))
        return -1;
    self->other_memory = payload_retain (memory);
    self->other = (const side_t *)(memory->data + place);
    atomic_store (&self->own->state, MEMORY_RING_OPEN);
    return 0;
}

void memory_ring_close (memory_ring_t *self)
{
    atomic_store (&self->own->state, MEMORY_RING_CLOSED);
    self->other = NULL;
    payload_release (&self->other_memory);
}

memory_ring_state_t memory_ring_state (const memory_ring_t *self)
{
    uint32_t state = self->other ? atomic_load (&self->other->state) : MEMORY_RING_NEW;
    return self->damaged || state > MEMORY_RING_CLOSED ? MEMORY_RING_DAMAGED
                                                       : (memory_ring_state_t)state;
}

/*  ---- writing -------------------------------------------------------------------------------- */

void memory_ring_collect (memory_ring_t *self)
{
    if (!self->other)
        return;
    /*  Each pass frees a loan or ends the loop, whatever the counter says. */
    for (uint64_t end = atomic_load (&self->other->returned);
         self->collected != end && !self->damaged; self->collected++) {
        uint16_t loan = atomic_load_explicit (&self->other->returns[self->collected % LOANS_MAX],
                                              memory_order_relaxed);
        self->damaged = loan >= self->loans.count || !self->loans.items[loan];
        if (self->damaged)
            return;
        self->loan_bytes -= self->loans.items[loan]->size;
        payload_release (&self->loans.items[loan]);
        *array_add (&self->free_loans) = loan;
    }
}

static size_t count_loans (const memory_ring_t *self)
{
    return self->loans.count - self->free_loans.count;
}

static bool finds_room (memory_ring_t *self)
{
    memory_ring_collect (self);
    return self->other && !self->damaged &&
           self->written - atomic_load (&self->other->read) <= CAPACITY - ENTRY_MAX &&
           self->lent - atomic_load (&self->other->borrowed) < self->window &&
           count_loans (self) < LOANS_MAX &&
           self->loan_bytes < MEMORY_RING_KEPT_MAX + self->window + MEMORY_RING_DATA_MAX;
}

bool memory_ring_has_room (memory_ring_t *self)
{
    bool has_room = finds_room (self);
    if (has_room == self->blocked) {
        self->blocked = !has_room;
        atomic_store (&self->own->blocked, self->blocked);
    }
    return has_room;
}

static void append (memory_ring_t *self, const void *data, size_t size)
{
    size_t at = self->written % CAPACITY, first = size < CAPACITY - at ? size : CAPACITY - at;
    if (!size)
        return;
    memcpy (self->own->entries + at, data, first);
    memcpy (self->own->entries, (const uint8_t *)data + first, size - first);
    self->written += size;
}

static void write_entry (memory_ring_t *self, entry_t entry, const void *note, size_t note_size,
                         const void *data)
{
    assert (note_size <= MEMORY_RING_NOTE_MAX);
    entry.note_size = (uint16_t)note_size;
    append (self, &entry, sizeof (entry));
    append (self, note, note_size);
    if (data)
        append (self, data, entry.size);
    atomic_store (&self->own->written, self->written);
    self->has_written = true;
}

void memory_ring_put (memory_ring_t *self, const void *note, size_t note_size, const void *data,
                      size_t size)
{
    assert (size <= MEMORY_RING_SHORT_MAX);
    write_entry (self, (entry_t){.size = (uint32_t)size}, note, note_size, data);
}

void memory_ring_lend (memory_ring_t *self, const void *note, size_t note_size, payload_t *data,
                       uint64_t place)
{
    assert (place && data->size && data->size <= MEMORY_RING_DATA_MAX);
    uint16_t loan = (uint16_t)self->loans.count;
    if (self->free_loans.count)
        loan = self->free_loans.items[--self->free_loans.count];
    array_extend (&self->loans, loan + 1U);
    self->loans.items[loan] = payload_retain (data);
    self->loan_bytes += data->size;
    self->lent += data->size;
    if (self->loan_bytes > MEMORY_RING_KEPT_MAX || count_loans (self) > LOANS_MAX / 2)
        loan |= MUST_COPY;
    write_entry (self, (entry_t){.place = place, .size = (uint32_t)data->size, .loan = loan}, note,
                 note_size, NULL);
}

/*  ---- reading -------------------------------------------------------------------------------- */

static void copy_out (const memory_ring_t *self, size_t offset, void *data, size_t size)
{
    size_t at = (self->read + offset) % CAPACITY;
    size_t first = size < CAPACITY - at ? size : CAPACITY - at;
    memcpy (data, self->other->entries + at, first);
    memcpy ((uint8_t *)data + first, self->other->entries, size - first);
}

static size_t size_in_ring (const entry_t *entry)
{
    return sizeof (*entry) + entry->note_size + (entry->place ? 0 : entry->size);
}

static bool is_valid (const memory_ring_t *self, const entry_t *entry, uint64_t waiting)
{
    if (waiting > CAPACITY || size_in_ring (entry) > waiting ||
        entry->note_size > MEMORY_RING_NOTE_MAX)
        return false;
    if (!entry->place)
        return entry->size <= MEMORY_RING_SHORT_MAX;
    return entry->size && entry->size <= MEMORY_RING_DATA_MAX &&
           is_within (self->other_memory, entry->place, entry->size, DATA_ALIGNMENT);
}

const void *memory_ring_peek (memory_ring_t *self, size_t *ret_size)
{
    uint64_t waiting = self->other ? atomic_load (&self->other->written) - self->read : 0;
    if (!waiting || self->damaged)
        return NULL;
    copy_out (self, 0, &self->entry, sizeof (self->entry));
    self->damaged = !is_valid (self, &self->entry, waiting);
    if (self->damaged)
        return NULL;
    copy_out (self, sizeof (self->entry), self->note, self->entry.note_size);
    *ret_size = self->entry.note_size;
    return self->note;
}

static void give_back (memory_ring_t *self, uint16_t loan)
{
    atomic_store_explicit (&self->own->returns[self->returned++ % LOANS_MAX], loan,
                           memory_order_relaxed);
    atomic_store (&self->own->returned, self->returned);
    self->has_read = true;
}

typedef struct {
    memory_ring_t *ring;
    payload_t *memory;
    uint16_t loan;
} borrowed_t;

static void release_borrowed (void *context)
{
    borrowed_t *borrowed = context;
    give_back (borrowed->ring, borrowed->loan);
    release_ring (borrowed->ring);
    payload_release (&borrowed->memory);
    free (borrowed);
}

static payload_t *borrow (memory_ring_t *self, const entry_t *entry)
{
    const uint8_t *data = self->other_memory->data + entry->place;
    self->borrowed += entry->size;
    atomic_store (&self->own->borrowed, self->borrowed);
    if (entry->loan & MUST_COPY) {
        uint8_t *bytes;
        payload_t *copy = payload_alloc (entry->size, &bytes);
        memcpy (bytes, data, entry->size);
        give_back (self, (uint16_t)(entry->loan - MUST_COPY));
        return copy;
    }
    borrowed_t *borrowed = memory_new (sizeof (*borrowed));
    *borrowed = (borrowed_t){self, payload_retain (self->other_memory), entry->loan};
    self->references++;
    return payload_new (data, entry->size, release_borrowed, borrowed);
}

payload_t *memory_ring_take (memory_ring_t *self)
{
    const entry_t *entry = &self->entry;
    payload_t *data = NULL;
    if (entry->place) {
        data = borrow (self, entry);
    } else if (entry->size) {
        uint8_t *bytes;
        data = payload_alloc (entry->size, &bytes);
        copy_out (self, sizeof (*entry) + entry->note_size, bytes, entry->size);
    }
    self->read += size_in_ring (entry);
    atomic_store (&self->own->read, self->read);
    self->has_read = true;
    return data;
}

/*  ---- sleeping ------------------------------------------------------------------------------- */

/*  Each process first stores and then loads, in sequentially consistent order. So the sleeper sees
    the news, or the other process sees the sleeper. */
void memory_ring_set_asleep (memory_ring_t *self, bool asleep)
{
    if (!asleep && self->sleeps % 2 == 0)
        return;
    self->sleeps += asleep && self->sleeps % 2 ? 2 : 1;
    atomic_store (&self->own->sleeps, self->sleeps);
}

bool memory_ring_must_wake (memory_ring_t *self)
{
    bool has_news = self->other &&
                    (self->has_written || (self->has_read && atomic_load (&self->other->blocked)));
    uint64_t sleeps = has_news ? atomic_load (&self->other->sleeps) : 0;
    self->has_written = self->has_read = false;
    if (sleeps % 2 == 0 || sleeps == self->woken)
        return false;
    self->woken = sleeps;
    return true;
}
