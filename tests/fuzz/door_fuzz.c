/*  The first bytes of a connection, from anybody. More bytes never change a decision, and
    DOOR_PEEK_MAX bytes always decide. */
#include "transport/door/door_protocol.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static void expect (bool holds)
{
    if (!holds)
        abort ();
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    static uint8_t padded[DOOR_PEEK_MAX];
    door_protocol_t protocol = door_protocol_of (data, size);
    expect (protocol != DOOR_TUNNEL || size >= DOOR_TUNNEL_HELLO_SIZE);
    for (size_t part = 0; part < size; part += 1 + part / 4) {
        door_protocol_t early = door_protocol_of (data, part);
        expect (early == DOOR_UNDECIDED || early == protocol);
    }
    memset (padded, size ? data[size - 1] : 0, sizeof padded);
    memcpy (padded, data, size < sizeof padded ? size : sizeof padded);
    door_protocol_t late = door_protocol_of (padded, sizeof padded);
    expect (late != DOOR_UNDECIDED && (protocol == DOOR_UNDECIDED || protocol == late));
    return 0;
}
