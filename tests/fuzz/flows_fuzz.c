/*  What a peer sends on flows: every byte is the peer's. The input is a sequence of steps, each with a
    byte that says what happens, a slot, two sizes of 16 bits and the bytes of the first. The second
    size is that of a payload, in units of 64 bytes. Whatever comes, the receiver must stay within its
    window, and deliver only frames that it has memory for. */
#include "transport/flows/flows.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

enum { WINDOW = 256 << 10, FRAME_MAX = 128 << 10, FRAME_COST = 256, STEP_HEADER = 6 };

typedef enum { STEP_PIECE, STEP_ACK, STEP_TOGGLE, STEP_SEND, STEP_PLAIN, STEP_TIME, STEPS } step_t;

static const uint8_t zeros[FRAME_MAX];

typedef struct {
    flows_t *flows;
    bool open[FLOWS_MAX];
    uint64_t sent, received, dials;
    int64_t now_us;
} end_t;

static void expect (bool holds)
{
    if (!holds)
        abort ();
}

/*  What this end sends must be a valid piece, whatever the peer has acknowledged. */
static bool send_piece (void *owner, size_t slot, piece_t *piece)
{
    const end_t *end = owner;
    buffer_t first = {0};
    payload_t second = {.data = piece->payload.data, .size = piece->payload.size};
    piece_t again;
    piece_write (&first, piece);
    expect (end->open[slot] && piece_read (first.data, first.size, &second, &again) == 0);
    buffer_free (&first);
    return true;
}

static bool send_ack (void *owner, const flow_ack_t *ack)
{
    (void)owner;
    expect (ack->flows.count <= FLOWS_MAX && ack->wanted <= FLOWS_MAX);
    return true;
}

static int take_piece (end_t *end, size_t slot, const record_bytes_t *first, payload_t *second)
{
    piece_t piece;
    if (!end->open[slot] || piece_read (first->data, first->size, second, &piece) == -1)
        return 0;
    return flows_receive (end->flows, slot, &piece, end->received, end->now_us);
}

static int take_ack (end_t *end, const record_bytes_t *bytes)
{
    flow_ack_t ack;
    arena_t arena;
    arena_init (&arena, WINDOW, NULL, 0);
    int rc = record_decode (&flow_ack_record, bytes->data, bytes->size, &arena, &ack, NULL) == 0
                 ? flows_receive_ack (end->flows, &ack, end->now_us)
                 : 0;
    arena_reset (&arena);
    return rc;
}

static void toggle (end_t *end, size_t slot)
{
    if (end->open[slot])
        flows_close (end->flows, slot);
    else
        flows_open (end->flows, end->dials++ * FLOWS_MAX + slot, end->now_us);
    end->open[slot] = !end->open[slot];
}

/*  Returns -1 if the connection ends. */
static int run_step (end_t *end, step_t step, size_t slot, const record_bytes_t *first,
                     payload_t *second)
{
    if (step == STEP_PIECE)
        return take_piece (end, slot, first, second->size ? second : NULL);
    if (step == STEP_ACK)
        return take_ack (end, first);
    if (step == STEP_TOGGLE && slot)
        toggle (end, slot);
    else if (step == STEP_SEND && first->size && flows_status (end->flows).backlog < WINDOW) {
        flows_send (end->flows, end->sent, first, second, end->now_us);
        end->sent += first->size + second->size + FRAME_COST;
    } else if (step == STEP_PLAIN)
        end->received += first->size + second->size + FRAME_COST;
    else if (step == STEP_TIME)
        flows_step (end->flows, end->now_us += 100 * (int64_t)second->size);
    return 0;
}

static void deliver (end_t *end)
{
    whole_frame_t frame;
    expect (flows_status (end->flows).held <= WINDOW + FRAME_MAX);
    while (flows_take (end->flows, end->received, &frame)) {
        size_t payload = frame.payload ? frame.payload->size : 0;
        expect (frame.position == end->received && frame.head_size + payload <= FRAME_MAX);
        expect (!payload || memcmp (frame.payload->data, zeros, payload) == 0);
        end->received += frame.head_size + payload + FRAME_COST;
        whole_frame_free (&frame);
    }
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    end_t end = {.open = {true}};
    flows_config_t config = {.far = size % 2,
                             .limits = {WINDOW, FRAME_MAX, FRAME_COST},
                             .window = WINDOW,
                             .send_piece = send_piece,
                             .send_ack = send_ack,
                             .owner = &end};
    end.flows = flows_new (&config, 0);
    for (int rc = 0; rc == 0 && size >= STEP_HEADER;) {
        size_t first_size = (size_t)data[2] << 8 | data[3];
        size_t second_size = ((size_t)data[4] << 8 | data[5]) * 64 % FRAME_MAX;
        record_bytes_t first = {data + STEP_HEADER,
                                first_size < size - STEP_HEADER ? first_size : size - STEP_HEADER};
        payload_t *second = payload_new (zeros, second_size, NULL, NULL);
        rc = run_step (&end, (step_t)(data[0] % STEPS), flow_slot (data[1]), &first, second);
        payload_release (&second);
        deliver (&end);
        flows_flush (end.flows, end.now_us);
        data += STEP_HEADER + first.size;
        size -= STEP_HEADER + first.size;
    }
    flows_finish (end.flows);
    flows_destroy (&end.flows);
    return 0;
}
