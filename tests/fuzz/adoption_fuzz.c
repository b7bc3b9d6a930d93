/*  The state that a restarting worker leaves to its next program. */
#include "actors/protocol/messages/adopted.h"

#include <assert.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

typedef struct {
    char kind[40];
    uint64_t owner, record_size, data_size;
} frame_t;

static void append (int fd, const void *data, size_t size)
{
    ssize_t written = write (fd, data, size);
    assert (written == (ssize_t)size);
}

/*  The first byte chooses a kind, and the rest is its record. Without a kind, the rest is all items. */
int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    const record_t *const *kind = adopted_kinds;
    if (!size)
        return 0;
    for (unsigned skipped = *data % 32; skipped && *kind; skipped--)
        kind++;
    frame_t frame = {.record_size = size - 1};
    int state = memfd_create ("state", MFD_CLOEXEC);
    append (state, "NXADOPT\n", 8);
    append (state, &(uint64_t){ADOPTION_FORMAT}, 8);
    if (*kind) {
        strncpy (frame.kind, (*kind)->name, sizeof (frame.kind) - 1);
        append (state, &frame, sizeof (frame));
    }
    append (state, data + 1, size - 1);
    append (state, &(uint64_t){0}, -(size - 1) % 8);
    append (state, &(frame_t){.kind = "end"}, sizeof (frame_t));
    nexus_error_t error;
    adoption_t *adoption = adoption_new ();
    if (adoption_load (adoption, state, adopted_kinds, &error) == 0 && *kind) {
        message_t *item = adoption_find (adoption, *kind, 0);
        assert (item && !item->payload->size);
        message_release (&item);
    }
    adoption_destroy (&adoption);
    close (state);
    return 0;
}
