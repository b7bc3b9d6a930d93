/*  memory_ring_test - two sides of a ring, each with a heap that the other one has mapped */
#include "transport/memory_heap.h"
#include "transport/memory_ring.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
#include <cmocka.h>

enum { WINDOW = 3 << 20, MIB = 1 << 20 };

typedef struct {
    memory_heap_t *heap;
    memory_ring_t *ring;
    uint8_t *side;
    uint64_t place;
} end_t;

static end_t a, b;

static void make_end (end_t *self)
{
    self->heap = memory_heap_new ();
    assert_non_null (self->heap);
    payload_t *side = memory_heap_alloc (self->heap, MEMORY_RING_BYTES, &self->side, &self->place);
    self->ring = memory_ring_new (&side, WINDOW);
}

static void open_end (end_t *self, const end_t *other)
{
    payload_t *memory = memory_heap_map (memory_heap_fd (other->heap));
    assert_non_null (memory);
    assert_int_equal (memory_ring_open (self->ring, memory, memory->size - 64), -1);
    assert_int_equal (memory_ring_open (self->ring, memory, other->place + 8), -1);
    assert_int_equal (memory_ring_state (self->ring), MEMORY_RING_NEW);
    assert_int_equal (memory_ring_open (self->ring, memory, other->place), 0);
    payload_release (&memory);
}

static void free_end (end_t *self)
{
    memory_ring_destroy (&self->ring);
    memory_heap_destroy (&self->heap);
}

static int set_up (void **state)
{
    (void)state;
    make_end (&a);
    make_end (&b);
    open_end (&a, &b);
    open_end (&b, &a);
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    free_end (&a);
    free_end (&b);
    return 0;
}

/*  Lends size bytes of this value from a to b, and returns their place. */
static uint64_t lend (size_t size, uint8_t value)
{
    uint8_t *bytes;
    uint64_t place;
    assert_true (memory_ring_has_room (a.ring));
    payload_t *data = memory_heap_alloc (a.heap, size, &bytes, &place);
    memset (bytes, value, size);
    memory_ring_lend (a.ring, "note", 4, data, place);
    payload_release (&data);
    return place;
}

static payload_t *take (void)
{
    size_t size;
    assert_non_null (memory_ring_peek (b.ring, &size));
    return memory_ring_take (b.ring);
}

static void drop (void)
{
    payload_t *data = take ();
    payload_release (&data);
}

static void entries_keep_their_bytes_around_the_end (void **state)
{
    (void)state;
    uint8_t bytes[MEMORY_RING_SHORT_MAX + 256];
    size_t written = 0, size;
    for (size_t i = 0; i < sizeof (bytes); i++)
        bytes[i] = (uint8_t)(i * 7);
    for (size_t read = 0; read < 3000; read++) {
        for (; memory_ring_has_room (a.ring); written++)
            memory_ring_put (a.ring, bytes + 1, written % (MEMORY_RING_NOTE_MAX + 1),
                             bytes + written % 256, written * 61 % (MEMORY_RING_SHORT_MAX + 1));
        const void *note = memory_ring_peek (b.ring, &size);
        assert_int_equal (size, read % (MEMORY_RING_NOTE_MAX + 1));
        assert_memory_equal (note, bytes + 1, size);
        payload_t *data = memory_ring_take (b.ring);
        assert_int_equal (data ? data->size : 0, read * 61 % (MEMORY_RING_SHORT_MAX + 1));
        if (data)
            assert_memory_equal (data->data, bytes + read % 256, data->size);
        payload_release (&data);
    }
}

static void a_place_is_reused_only_after_its_release (void **state)
{
    (void)state;
    uint64_t first = lend (MIB, 1);
    payload_t *kept = take ();
    for (int i = 0; i < 8; i++) {
        assert_int_not_equal (lend (MIB, 2), first);
        drop ();
    }
    assert_int_equal (kept->data[MIB - 1], 1);
    payload_release (&kept);
    assert_int_equal (lend (MIB, 3), first);
}

static void a_reader_that_keeps_everything_gets_copies (void **state)
{
    (void)state;
    enum { COUNT = 6000 };
    static payload_t *kept[COUNT];
    uint64_t highest = 0;
    for (size_t i = 0; i < COUNT; i++) {
        highest = lend (64, (uint8_t)i);
        kept[i] = take ();
    }
    assert_true (highest < a.place + MEMORY_RING_BYTES + (size_t)COUNT / 2 * 64);
    for (size_t i = 0; i < COUNT; i++) {
        assert_int_equal (kept[i]->data[63], (uint8_t)i);
        payload_release (&kept[i]);
    }
}

static void only_a_sleeper_is_woken_and_only_once (void **state)
{
    (void)state;
    lend (MIB, 0);
    assert_false (memory_ring_must_wake (a.ring));
    memory_ring_set_asleep (b.ring, true);
    lend (MIB, 0);
    assert_true (memory_ring_must_wake (a.ring));
    lend (MIB, 0);
    assert_false (memory_ring_must_wake (a.ring));

    memory_ring_set_asleep (a.ring, true);
    drop ();
    assert_false (memory_ring_must_wake (b.ring));
    memory_ring_set_asleep (b.ring, true);
    lend (MIB, 0);
    assert_true (memory_ring_must_wake (a.ring));
    assert_false (memory_ring_has_room (a.ring));
    drop ();
    assert_true (memory_ring_must_wake (b.ring));
    assert_true (memory_ring_has_room (a.ring));
}

static void entries_outlive_their_writer (void **state)
{
    (void)state;
    lend (MIB, 9);
    free_end (&a);
    assert_int_equal (memory_ring_state (b.ring), MEMORY_RING_CLOSED);
    payload_t *data = take ();
    free_end (&b);
    assert_int_equal (data->data[MIB - 1], 9);
    payload_release (&data);
}

static void a_damaged_side_stops_the_ring (void **state)
{
    (void)state;
    size_t size;
    lend (MIB, 1);
    memset (b.side, 0x7f, MEMORY_RING_BYTES);
    assert_false (memory_ring_has_room (a.ring));
    assert_null (memory_ring_peek (a.ring, &size));
    assert_int_equal (memory_ring_state (a.ring), MEMORY_RING_DAMAGED);
}

static void trimming_keeps_what_is_in_use (void **state)
{
    (void)state;
    unsigned char resident = 1;
    lend (MIB, 1);
    payload_t *kept = take ();
    lend (MIB, 2);
    uint64_t last = lend (MIB, 3) + MIB - 1;
    drop ();
    drop ();
    memory_ring_collect (a.ring);
    memory_heap_trim (a.heap);
    memory_heap_trim (a.heap);
    assert_int_equal (mincore (a.side - a.place + last / 65536 * 65536, 1, &resident), 0);
    assert_int_equal (resident & 1, 0);
    assert_int_equal (kept->data[MIB - 1], 1);
    payload_release (&kept);
}

static void a_file_that_can_shrink_is_not_mapped (void **state)
{
    (void)state;
    int fd = memfd_create ("test", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    assert_int_equal (ftruncate (fd, MIB), 0);
    assert_null (memory_heap_map (fd));
    close (fd);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (entries_keep_their_bytes_around_the_end),
        TEST (a_place_is_reused_only_after_its_release),
        TEST (a_reader_that_keeps_everything_gets_copies),
        TEST (only_a_sleeper_is_woken_and_only_once),
        TEST (entries_outlive_their_writer),
        TEST (a_damaged_side_stops_the_ring),
        TEST (trimming_keeps_what_is_in_use),
        TEST (a_file_that_can_shrink_is_not_mapped),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
