/*  A ring whose other side changes its memory at will. Each four bytes of the input are one step: a
    write or a read on either side, or a changed byte. Whatever is read lies in that side's memory. */
#include "transport/memory_ring.h"

#include <stdalign.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

/*  The counters of a side are in its first bytes, and its entries follow the returned loans. */
enum { LOAN = 8192, MEMORY = MEMORY_RING_BYTES + LOAN, ENTRIES_AT = 192 + 8192 };

typedef struct {
    alignas (MEMORY_RING_ALIGNMENT) uint8_t bytes[MEMORY];
    payload_t *memory, *loan;
    memory_ring_t *ring;
} end_t;

static end_t ends[2];

static void write_entry (const end_t *end, size_t number)
{
    static const uint8_t bytes[MEMORY_RING_SHORT_MAX];
    size_t note = number % 64;
    if (!memory_ring_has_room (end->ring))
        return;
    if (number % 2)
        memory_ring_lend (end->ring, bytes, note, end->loan, MEMORY_RING_BYTES);
    else
        memory_ring_put (end->ring, bytes, note, bytes, number % sizeof (bytes));
}

static void read_entry (const end_t *end, const end_t *other)
{
    size_t size;
    if (!memory_ring_peek (end->ring, &size))
        return;
    payload_t *data = memory_ring_take (end->ring);
    uintptr_t place = data ? (uintptr_t)data->data - (uintptr_t)other->bytes : 0;
    if (size > MEMORY_RING_NOTE_MAX ||
        (data && data->release != free && (place > MEMORY || data->size > MEMORY - place)))
        abort ();
    payload_release (&data);
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    for (end_t *end = ends; end < ends + 2; end++) {
        memset (end->bytes, 0, MEMORY);
        end->memory = payload_new (end->bytes, MEMORY, NULL, NULL);
        end->loan = payload_new (end->bytes + MEMORY_RING_BYTES, LOAN, NULL, NULL);
        payload_t *side = payload_retain (end->memory);
        end->ring = memory_ring_new (&side, (size_t)4 * LOAN);
    }
    if (memory_ring_open (ends[0].ring, ends[1].memory, 0) ||
        memory_ring_open (ends[1].ring, ends[0].memory, 0))
        abort ();
    for (; size >= 4; data += 4, size -= 4) {
        end_t *end = &ends[data[0] & 1], *other = &ends[!(data[0] & 1)];
        unsigned step = (data[0] >> 1) % 4;
        if (step == 0)
            write_entry (end, (size_t)data[1] << 8 | data[2]);
        else if (step == 1)
            read_entry (end, other);
        else
            end->bytes[data[1] + (step == 2 ? 0 : ENTRIES_AT)] = data[3];
        memory_ring_set_asleep (end->ring, data[3] & 1);
        memory_ring_must_wake (end->ring);
    }
    for (end_t *end = ends; end < ends + 2; end++) {
        memory_ring_destroy (&end->ring);
        if (end->loan->references != 1)
            abort ();
        payload_release (&end->loan);
        payload_release (&end->memory);
    }
    return 0;
}
