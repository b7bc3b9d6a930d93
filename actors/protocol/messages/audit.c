/*  audit - reads the audit entries and their hash tree */
#include "actors/protocol/messages/audit.h"

#include <assert.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF audit_entry_t
RECORD_DEFINE (audit_entry, 190, 0, "A change or a refusal.", AUDIT_ENTRY)
#undef RECORD_SELF
#define RECORD_SELF audit_proof_get_t
RECORD_DEFINE (audit_proof_get, 191, 0, "Asks for a proof that the audit continues an older one.", AUDIT_PROOF_GET)
#undef RECORD_SELF
#define RECORD_SELF audit_proof_t
RECORD_DEFINE (audit_proof, 192, 0, "A proof that the audit continues an older one.", AUDIT_PROOF)
#undef RECORD_SELF
#define RECORD_SELF audit_memory_get_t
RECORD_DEFINE (audit_memory_get, 193, 0, "Asks a worker what it remembers of the audit.", AUDIT_MEMORY_GET)
#undef RECORD_SELF
#define RECORD_SELF audit_memory_t
RECORD_DEFINE (audit_memory, 194, 0, "What a worker remembers of the audit.", AUDIT_MEMORY)
#undef RECORD_SELF
/* clang-format on */

const char *audit_text (const char *text, arena_t *arena)
{
    size_t size = strlen (text);
    if (size <= 500 && record_text_valid (text, size))
        return text;
    char *copy = arena_strndup (arena, text, size < 500 ? size : 500);
    for (char *c = copy; c && *c; c++)
        if ((signed char)*c < 0x20 || *c == 0x7f)
            *c = '?';
    return copy ? copy : "";
}

/*  Writes a number and a zero byte. A printf here took most of the time of an entry. */
static size_t print_number (uint64_t number, char *out)
{
    char digits[20];
    size_t count = 0, size = 0;
    do
        digits[count++] = (char)('0' + number % 10);
    while (number /= 10);
    while (count)
        out[size++] = digits[--count];
    out[size++] = 0;
    return size;
}

record_key_t audit_hash (const audit_entry_t *entry)
{
    char data[2048];
    size_t size = 0;
    for (size_t i = 0; i < audit_entry_record.field_count; i++) {
        const record_field_t *field = &audit_entry_record.fields[i];
        const void *member = (const char *)entry + field->offset;
        if (field->type != RECORD_TYPE_STRING) {
            uint64_t number = *(const uint64_t *)member;
            bool negative = field->type == RECORD_TYPE_INT && number >> 63;
            if (negative)
                data[size++] = '-';
            size += print_number (negative ? -number : number, data + size);
            continue;
        }
        const char *text = *(const char *const *)member ? *(const char *const *)member : "";
        size_t length = strlen (text);
        assert (length <= (size_t)field->max);
        memcpy (data + size, text, length + 1);
        size += length + 1;
    }
    return merkle_leaf (data, size);
}
