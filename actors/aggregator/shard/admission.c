/*  admission - whether a contribution may count */
#include "actors/aggregator/shard/admission.h"

#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/spilling.h"

#include <stdio.h>

/*  ---- do all ranks mean the same? ------------------------------------------------------------ */

/*  Returns the name of the first field that differs, and sets *a and *b to its values. They are
    objects, and differ. */
static const char *find_difference (json_t **a, json_t **b)
{
    const char *name;
    json_t *value;
    json_object_foreach (*a, name, value)
    {
        json_t *other = json_object_get (*b, name);
        if (json_equal (value, other))
            continue;
        *a = value;
        *b = other;
        return json_is_object (value) ? find_difference (a, b) : name;
    }
    return "call";
}

/*  Writes a value as users write it. */
static void write_value (const json_t *value, char text[60])
{
    char *json = json_dumps (value, JSON_ENCODE_ANY | JSON_REAL_PRECISION (6));
    snprintf (text, 60, "%s", json_is_string (value) ? json_string_value (value) : json);
    free (json);
}

/*  Returns another member that has contributed to the step, or LEVEL_NONE. */
static size_t find_other (const step_t *step, size_t member)
{
    round_t *round;
    for (size_t i = 0; (round = step_next_round (step, &i)); i++)
        for (size_t other = 0; other < round_size (round); other++)
            if (other != member &&
                (round->members[other].present || round->members[other].is_announced))
                return other;
    return LEVEL_NONE;
}

/*  Writes how a contribution differs from those before. */
static void describe_difference (const step_t *step, const chunk_push_t *push, char text[300])
{
    char one[60], another[60], who[40] = "another rank";
    json_t *terms = record_to_json (&round_terms_record, &step->terms, 0);
    json_t *pushed = record_to_json (&round_terms_record, &push->terms, 0);
    json_t *a = pushed, *b = terms;
    const char *name = find_difference (&a, &b);
    size_t other = find_other (step, push->member);
    write_value (a, one);
    write_value (b, another);
    if (other != LEVEL_NONE)
        snprintf (who, sizeof (who), "rank %zu", other);
    snprintf (text, 300,
              "%s %llu of tensor %s: %s is %s on rank %llu, but %s on %s; it must be equal on all "
              "ranks",
              record_choice_name (&data_operation_choices, step->terms.operation),
              (unsigned long long)step->terms.step, data_tensor_name (&step->terms), name, one,
              (unsigned long long)push->member, another, who);
    json_decref (pushed);
    json_decref (terms);
}

static bool has_other_base (part_t *self, const place_t *place, const chunk_push_t *push)
{
    payload_t *base = push->hash ? spilling_load (self, series_find_base (place)) : NULL;
    bool differs = base && chunk_hash (base->data, base->size) != push->hash;
    payload_release (&base);
    return differs;
}

bool admission_check_terms (part_t *self, const place_t *place, const chunk_push_t *push,
                            char text[300])
{
    if (push->fault && *push->fault)
        snprintf (text, 300, "%s", push->fault);
    else if (has_other_base (self, place, push))
        snprintf (text, 300,
                  "the parameters %s of rank %llu differ from those of the group at version %llu: "
                  "something other than an update has changed them",
                  data_tensor_name (&push->terms), (unsigned long long)push->member,
                  (unsigned long long)place->step->terms.step - 1);
    else if (!record_equal (&round_terms_record, &place->step->terms, &push->terms))
        describe_difference (place->step, push, text);
    else
        return true;
    return false;
}

/*  ---- payloads ------------------------------------------------------------------------------- */

/*  Returns the decoded elements of a summand, as a new payload. */
static payload_t *copy_numbers (const summand_t *summand, data_type_t type, size_t count)
{
    uint8_t *data;
    size_t size = count * kernel_size (type);
    const payload_t *payload = summand->payload;
    payload_t *copy = payload_alloc (size, &data);
    if (summand->codec == CODEC_NONE)
        memcpy (data, payload->data, size);
    else if (codec_decode ((data_codec_t)summand->codec, payload->data, payload->size, count,
                           (float *)(void *)data) < 0)
        memset (data, 0, size); /* the rank has damaged it after the check */
    return copy;
}

static void replace_payload (summand_t *summand, payload_t *plain)
{
    payload_release (&summand->payload);
    summand->payload = plain;
    summand->codec = CODEC_NONE;
    summand->is_lent = false;
}

/*  Applies the job's policy for NaN and infinity. Returns false if that rejects the summand. */
static bool check_numbers (summand_t *summand, int policy, data_type_t type, size_t count)
{
    if (summand->codec == CODEC_NONE && kernel_is_finite (type, summand->payload->data, count))
        return true;
    payload_t *copy = copy_numbers (summand, type, count);
    bool finite = kernel_is_finite (type, copy->data, count);
    if (finite || policy == NON_FINITE_REJECT) {
        payload_release (&copy);
        return finite;
    }
    kernel_zero_non_finite (type, (uint8_t *)(uintptr_t)copy->data, count);
    replace_payload (summand, copy);
    return true;
}

const char *admission_accept (const part_t *part, const place_t *place, const chunk_push_t *push,
                              payload_t *payload, summand_t *ret_summand, nexus_error_t *error)
{
    const round_terms_t *terms = &push->terms;
    const char *operation = record_choice_name (&data_operation_choices, terms->operation);
    size_t count = store_elements (&part->store, place);
    data_type_t type = compute_contribution_type (terms);
    int policy = part->view.aggregation.non_finite;
    const char *fault =
        push->combined && !payload
            ? NULL
            : compute_check_payload (terms, count, (data_codec_t)push->codec, payload, false);
    if (fault) {
        nexus_error_set (error, NEXUS_INVALID, "%s %llu: tensor %s of rank %llu: %s", operation,
                         (unsigned long long)terms->step, data_tensor_name (terms),
                         (unsigned long long)push->member, fault);
        return "malformed";
    }
    summand_t summand = {.payload = payload ? payload_retain (payload) : NULL,
                         .weight = push->weight,
                         .step = terms->step,
                         .codec = (uint8_t)push->codec,
                         .is_lent = push->place != 0};
    if (payload && policy != NON_FINITE_PASS && terms->reduction != REDUCTION_OR &&
        !check_numbers (&summand, policy, type, count)) {
        payload_release (&summand.payload);
        nexus_error_set (error, NEXUS_INVALID,
                         "%s %llu: tensor %s of rank %llu contains NaN or infinity", operation,
                         (unsigned long long)terms->step, data_tensor_name (terms),
                         (unsigned long long)push->member);
        return "non_finite";
    }
    *ret_summand = summand;
    return NULL;
}

void admission_own (const part_t *part, const place_t *place, summand_t *summand)
{
    if (summand->payload && summand->is_lent)
        replace_payload (summand,
                         copy_numbers (summand, compute_contribution_type (&place->step->terms),
                                       store_elements (&part->store, place)));
}
