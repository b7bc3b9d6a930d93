/*  terms - what the members of a communicator say to each other */
#include "actors/collective/terms.h"

#include <stdio.h>

/* clang-format off */
RECORD_ENUM_DEFINE (comm_operation, COMM_OPERATIONS)
RECORD_ENUM_DEFINE (comm_type, COMM_TYPES)
RECORD_ENUM_DEFINE (comm_reduction, COMM_REDUCTIONS)
RECORD_ENUM_DEFINE (comm_kind, COMM_KINDS)
#define RECORD_SELF comm_terms_t
RECORD_DEFINE (comm_terms, 0, 0, "What must be equal on all members.", COMM_TERMS)
#undef RECORD_SELF
#define RECORD_SELF comm_id_t
RECORD_DEFINE (comm_id, 0, 0, "Identifies a communicator.", COMM_ID)
#undef RECORD_SELF
#define RECORD_SELF comm_head_t
RECORD_DEFINE (comm_head, 0, 0, "The head of a parcel between members.", COMM_HEAD)
#undef RECORD_SELF
/* clang-format on */

size_t terms_size (int type)
{
    static const size_t sizes[] = {
        [COMM_FLOAT32] = 4, [COMM_FLOAT64] = 8, [COMM_FLOAT16] = 2, [COMM_BFLOAT16] = 2,
        [COMM_INT32] = 4,   [COMM_INT64] = 8,   [COMM_INT8] = 1,    [COMM_UINT8] = 1,
        [COMM_INT16] = 2,   [COMM_BOOL] = 1};
    return sizes[type];
}

bool terms_is_collective (const comm_terms_t *terms)
{
    return terms->operation != COMM_SEND && terms->operation != COMM_RECEIVE;
}

bool terms_equal (const comm_terms_t *a, const comm_terms_t *b)
{
    return a->operation == b->operation && a->type == b->type && a->reduction == b->reduction &&
           a->root == b->root && a->count == b->count && a->counts == b->counts;
}

/*  The output function of SplitMix64. Numbers in records have 63 bits. */
uint64_t terms_digest (uint64_t digest, uint64_t number)
{
    uint64_t x = (digest ^ number) + UINT64_C (0x9e3779b97f4a7c15);
    x = (x ^ x >> 30) * UINT64_C (0xbf58476d1ce4e5b9);
    x = (x ^ x >> 27) * UINT64_C (0x94d049bb133111eb);
    return (x ^ x >> 31) >> 1;
}

const char *terms_describe (const comm_terms_t *terms, char text[TERMS_TEXT_MAX])
{
    const int operation = terms->operation;
    const char *name = record_choice_name (&comm_operation_choices, operation);
    char reduction[16] = "", count[24] = "", rest[32] = "";
    if (operation == COMM_BARRIER)
        return name;
    if (operation == COMM_ALL_REDUCE || operation == COMM_REDUCE ||
        operation == COMM_REDUCE_SCATTER)
        snprintf (reduction, sizeof (reduction), "%s of ",
                  record_choice_name (&comm_reduction_choices, terms->reduction));
    if (operation != COMM_GATHER && operation != COMM_SCATTER && operation != COMM_ALL_TO_ALL)
        snprintf (count, sizeof (count), "%llu ", (unsigned long long)terms->count);
    if (operation == COMM_REDUCE || operation == COMM_BROADCAST || operation == COMM_GATHER ||
        operation == COMM_SCATTER)
        snprintf (rest, sizeof (rest), ", root %llu", (unsigned long long)terms->root);
    else if (!terms_is_collective (terms))
        snprintf (rest, sizeof (rest), ", tag %lld", (long long)terms->tag);
    snprintf (text, TERMS_TEXT_MAX, "%.16s (%s%s%.8s%s)", name, reduction, count,
              record_choice_name (&comm_type_choices, terms->type), rest);
    return text;
}
