#include "actors/protocol/messages/parcel.h"

#include <string.h>

/* clang-format off */
#define RECORD_SELF parcel_label_t
RECORD_DEFINE (parcel_label, 0, 0, "The place of a parcel in the stream between two ranks.", PARCEL_LABEL)
#undef RECORD_SELF
#define RECORD_SELF parcel_t
RECORD_DEFINE (parcel, 460, RECORD_DATA_PLANE, "Data from a rank for other ranks.", PARCEL)
#undef RECORD_SELF
#define RECORD_SELF parcel_receipt_t
RECORD_DEFINE (parcel_receipt, 461, RECORD_DATA_PLANE, "Which parcels a rank has received.", PARCEL_RECEIPT)
#undef RECORD_SELF
#define RECORD_SELF parcel_attach_t
RECORD_DEFINE (parcel_attach, 462, RECORD_DATA_PLANE, "A rank is ready for parcels.", PARCEL_ATTACH)
#undef RECORD_SELF
#define RECORD_SELF parcel_neighbour_t
RECORD_DEFINE (parcel_neighbour, 0, 0, "A rank on the same worker.", PARCEL_NEIGHBOUR)
#undef RECORD_SELF
#define RECORD_SELF parcel_neighbours_t
RECORD_DEFINE (parcel_neighbours, 463, RECORD_DATA_PLANE, "With whom a rank shares memory for parcels.", PARCEL_NEIGHBOURS)
#undef RECORD_SELF
/* clang-format on */

size_t parcel_write_note (const parcel_t *parcel, const parcel_label_t *label,
                          parcel_note_t *ret_note)
{
    ret_note->label = *label;
    ret_note->session = parcel->session;
    ret_note->urgent = parcel->urgent;
    ret_note->probe = parcel->probe;
    if (parcel->head.size)
        memcpy (ret_note->head, parcel->head.data, parcel->head.size);
    return PARCEL_NOTE_MIN + parcel->head.size;
}
