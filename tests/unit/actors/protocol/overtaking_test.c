/*  overtaking_test - which messages may pass tensors */
#include "actors/protocol/overtaking.h"

#include "actors/protocol/messages/coordination.h"
#include "actors/protocol/messages/data.h"
#include "actors/protocol/messages/parcel.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

static bool overtakes (const record_t *kind, const void *body, size_t payload_bytes)
{
    const address_t actor = address_local ("shard", 0);
    uint8_t *data;
    payload_t *payload = payload_bytes ? payload_alloc (payload_bytes, &data) : NULL;
    message_t *message = message_new (kind, body, &payload, &actor, &actor);
    const bool result = message_may_overtake (message);
    message_release (&message);
    return result;
}

static void a_question_travels_as_its_contribution_does (void **state)
{
    (void)state;
    for (int mode = PUSH_CONTRIBUTE; mode <= PUSH_RESULT; mode++) {
        chunk_push_t push = {.mode = mode, .terms.count = 100};
        assert_true (overtakes (&chunk_push_record, &push, mode == PUSH_CONTRIBUTE ? 400 : 0));
        push.terms.count = 1000000;
        assert_false (overtakes (&chunk_push_record, &push, 0));
    }
}

static void an_answer_overtakes_if_it_is_small_and_asks_for_nothing (void **state)
{
    (void)state;
    for (int status = CHUNK_DONE; status <= CHUNK_ALONE; status++) {
        const chunk_result_t result = {.ticket = 1, .status = status};
        assert_int_equal (overtakes (&chunk_result_record, &result, 0),
                          status == CHUNK_DONE || status == CHUNK_PENDING);
        assert_false (overtakes (&chunk_result_record, &result, 1 << 16));
    }
    assert_false (overtakes (&chunk_result_record, &(chunk_result_t){.ticket = 0}, 0));
}

static void coordination_overtakes_and_parcels_do_not (void **state)
{
    (void)state;
    assert_true (overtakes (&rank_report_record, &(rank_report_t){0}, 0));
    assert_true (overtakes (&rank_directive_record, &(rank_directive_t){0}, 0));
    assert_false (overtakes (&parcel_record, &(parcel_t){0}, 0));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_question_travels_as_its_contribution_does),
        cmocka_unit_test (an_answer_overtakes_if_it_is_small_and_asks_for_nothing),
        cmocka_unit_test (coordination_overtakes_and_parcels_do_not),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
