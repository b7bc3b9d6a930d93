#include "transport/link/link_frame.h"

#include "runtime/record/msgpack_packer.h"

#define FIELDS     11
#define FIELDS_MAX 15 /* what a fixarray holds: room for newer versions */

/*  ---- writing ----------------------------------------------------------- */

/*  flatten: as record_encode. */
__attribute__ ((flatten)) void link_frame_append (buffer_t *out, const link_envelope_t *envelope,
                                                  const record_t *kind, const void *body)
{
    msgpack_pack_array (PACKER (out), FIELDS);
    msgpack_pack_uint64 (PACKER (out), LINK_ENVELOPE_VERSION);
    msgpack_pack_uint64 (PACKER (out), envelope->kind);
    msgpack_pack_uint64 (PACKER (out), envelope->flags);
    packer_text (out, envelope->to_actor);
    msgpack_pack_uint64 (PACKER (out), envelope->to_instance);
    packer_text (out, envelope->from_actor);
    msgpack_pack_uint64 (PACKER (out), envelope->from_instance);
    msgpack_pack_uint64 (PACKER (out), envelope->correlation);
    msgpack_pack_uint64 (PACKER (out), envelope->deadline_ms);
    msgpack_pack_uint64 (PACKER (out), envelope->trace);

    /*  The size is known only after the body. It is always a uint32, so it can be written again. */
    size_t size_at = out->size;
    msgpack_pack_fix_uint32 (PACKER (out), 0);
    size_t body_at = out->size;
    record_encode (kind, body, out);
    if (out->failed)
        return;
    size_t end = out->size;
    out->size = size_at;
    msgpack_pack_fix_uint32 (PACKER (out), (uint32_t)(end - body_at));
    out->size = end;
}

/*  ---- reading ----------------------------------------------------------- */

static uint64_t get_big (const uint8_t *at, int bytes)
{
    uint64_t value = 0;
    for (int i = 0; i < bytes; i++)
        value = value << 8 | at[i];
    return value;
}

static int get_uint (link_frame_t *f, uint64_t *ret)
{
    if (f->at == f->end)
        return -1;
    uint8_t first = *f->at;
    if (first < 0x80) {
        *ret = first;
        f->at++;
        return 0;
    }
    if (first < 0xcc || first > 0xcf)
        return -1;
    int bytes = 1 << (first - 0xcc);
    if (f->end - f->at <= bytes)
        return -1;
    *ret = get_big (f->at + 1, bytes);
    f->at += 1 + bytes;
    return 0;
}

/*  An actor's name: 0 to 23 printable characters. */
static int get_actor (link_frame_t *f, char text[24])
{
    if (f->at == f->end || (*f->at & 0xe0) != 0xa0)
        return -1;
    size_t size = *f->at & 0x1f;
    if (size > 23 || (size_t)(f->end - f->at) <= size)
        return -1;
    for (size_t i = 0; i < size; i++) {
        char c = (char)f->at[1 + i];
        if (c <= ' ' || c > '~')
            return -1;
        text[i] = c;
    }
    text[size] = 0;
    f->at += 1 + size;
    return 0;
}

/*  A newer version's field: any scalar, text or bytes. */
static int skip (link_frame_t *f)
{
    if (f->at == f->end)
        return -1;
    uint8_t first = *f->at++;
    size_t left = (size_t)(f->end - f->at);
    size_t size;
    if (first < 0x80 || first >= 0xe0 || first == 0xc0 || first == 0xc2 || first == 0xc3)
        size = 0;
    else if ((first & 0xe0) == 0xa0)
        size = first & 0x1f;
    else if (first >= 0xca && first <= 0xd3) { /* float 32, 64; uint, int 8 to 64 */
        static const uint8_t sizes[] = {4, 8, 1, 2, 4, 8, 1, 2, 4, 8};
        size = sizes[first - 0xca];
    } else if ((first >= 0xc4 && first <= 0xc6) || (first >= 0xd9 && first <= 0xdb)) {
        int prefix = 1 << (first >= 0xd9 ? first - 0xd9 : first - 0xc4);
        if (left < (size_t)prefix)
            return -1;
        size = (size_t)prefix + (size_t)get_big (f->at, prefix);
    } else
        return -1;
    if (left < size)
        return -1;
    f->at += size;
    return 0;
}

static int get_fields (link_frame_t *f, link_envelope_t *e)
{
    uint64_t version, kind, flags, body_size;
    if (f->at == f->end || *f->at < (0x90 | FIELDS) || *f->at > (0x90 | FIELDS_MAX))
        return -1;
    int fields = *f->at++ & 0x0f;
    if (get_uint (f, &version) || version != LINK_ENVELOPE_VERSION || get_uint (f, &kind) ||
        get_uint (f, &flags) || get_actor (f, e->to_actor) || get_uint (f, &e->to_instance) ||
        get_actor (f, e->from_actor) || get_uint (f, &e->from_instance) ||
        get_uint (f, &e->correlation) || get_uint (f, &e->deadline_ms) || get_uint (f, &e->trace) ||
        get_uint (f, &body_size))
        return -1;
    for (int i = FIELDS; i < fields; i++)
        if (skip (f) == -1)
            return -1;
    if (kind == 0 || kind > UINT16_MAX ||
        flags > (LINK_REQUEST | LINK_REPLY | LINK_PAYLOAD | LINK_OVERTAKES) ||
        (flags & LINK_REQUEST && flags & LINK_REPLY) ||
        (flags & (LINK_REQUEST | LINK_REPLY) && e->correlation == 0) ||
        body_size > (uint64_t)(f->end - f->at))
        return -1;
    e->kind = (uint16_t)kind;
    e->flags = (unsigned)flags;
    e->body = f->at;
    e->body_size = (size_t)body_size;
    f->at += body_size;
    /*  A payload belongs to the last message of a frame. */
    return flags & LINK_PAYLOAD && f->at != f->end ? -1 : 0;
}

int link_frame_next (link_frame_t *frame, link_envelope_t *ret_envelope)
{
    if (frame->at == frame->end)
        return 0;
    link_envelope_t found = {0};
    if (get_fields (frame, &found) == -1)
        return -1;
    *ret_envelope = found;
    return 1;
}
