#include "transport/flows/flow.h"

#include "transport/link/link_frame.h"

#define RECORD_SELF flow_open_t
RECORD_DEFINE (flow_open, 430, 0, "Adds a flow to a connection of a data lane.", FLOW_OPEN)
#undef RECORD_SELF
#define RECORD_SELF flow_piece_t
RECORD_DEFINE (flow_piece, 431, 0, "A part of a frame on a flow.", FLOW_PIECE)
#undef RECORD_SELF
#define RECORD_SELF flow_progress_t
RECORD_DEFINE (flow_progress, 0, 0, "What has arrived on a flow.", FLOW_PROGRESS)
#undef RECORD_SELF
#define RECORD_SELF flow_ack_t
RECORD_DEFINE (flow_ack, 432, 0, "Acknowledges pieces.", FLOW_ACK)
#undef RECORD_SELF

void piece_write (buffer_t *out, const piece_t *piece)
{
    link_envelope_t envelope = {.kind = flow_piece_record.id};
    link_frame_append (out, &envelope, &flow_piece_record, &piece->header);
    if (piece->head.size)
        buffer_append (out, piece->head.data, piece->head.size);
}

static bool fits_frame (const piece_t *piece)
{
    const flow_piece_t *header = &piece->header;
    uint64_t size = header->head_size + header->payload_size;
    uint64_t end = header->offset + piece->head.size + piece->payload.size;
    uint64_t head_end = end < header->head_size ? end : header->head_size;
    return header->head_size && (header->has_payload || !header->payload_size) &&
           header->offset % FLOW_UNIT == 0 && header->offset < end && end <= size &&
           (end % FLOW_UNIT == 0 || end == size) &&
           piece->head.size == (head_end > header->offset ? head_end - header->offset : 0);
}

int piece_read_first (const uint8_t *data, size_t size, piece_t *ret_piece)
{
    link_frame_t frame = {data, data + size};
    link_envelope_t envelope;
    piece_t piece = {.owner = NULL};
    char memory[64];
    arena_t arena;
    if (link_frame_next (&frame, &envelope) != 1 || envelope.kind != flow_piece_record.id)
        return -1;
    arena_init (&arena, sizeof memory, memory, sizeof memory);
    int rc = record_decode (&flow_piece_record, envelope.body, envelope.body_size, &arena,
                            &piece.header, NULL);
    arena_reset (&arena);
    piece.head = (record_bytes_t){frame.at, (size_t)(frame.end - frame.at)};
    if (rc == 0)
        *ret_piece = piece;
    return rc;
}

int piece_read (const uint8_t *data, size_t size, payload_t *second, piece_t *ret_piece)
{
    piece_t piece;
    if (piece_read_first (data, size, &piece) != 0)
        return -1;
    piece.owner = second;
    if (second)
        piece.payload = (record_bytes_t){second->data, second->size};
    if (!fits_frame (&piece))
        return -1;
    *ret_piece = piece;
    return 0;
}
