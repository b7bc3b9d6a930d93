/*  loan_test - a reader keeps the bytes of a loan when the lender takes its memory back */
#include "transport/loan.h"

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <string.h>
#include <unistd.h>
#include <cmocka.h>

static void test_reader_follows_the_copy (void **state)
{
    (void)state;
    uint8_t tensor[] = "abcdef";
    payload_t *loan = loan_new (tensor, sizeof tensor);
    assert_false (loan_is_in_use (loan));
    payload_t *held = payload_retain (loan);
    assert_ptr_equal (loan_lock (held, tensor + 2), tensor + 2);
    loan_unlock (held);
    loan_end (&loan);
    memset (tensor, 0, sizeof tensor);
    assert_memory_equal (loan_lock (held, tensor + 2), "cdef", 4);
    loan_unlock (held);
    assert_memory_equal (loan_lock (held, loan_origin (held) + 3), "def", 3);
    loan_unlock (held);
    payload_release (&held);
}

static atomic_bool has_ended;

static void *end (void *loan_p)
{
    loan_end (loan_p);
    has_ended = true;
    return NULL;
}

static void test_lender_waits_for_a_reader (void **state)
{
    (void)state;
    pthread_t lender;
    payload_t *loan = loan_new ("abc", 3), *held = payload_retain (loan);
    loan_lock (held, held->data);
    assert_int_equal (pthread_create (&lender, NULL, end, &loan), 0);
    usleep (50000);
    assert_false (has_ended);
    loan_unlock (held);
    pthread_join (lender, NULL);
    payload_release (&held);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_reader_follows_the_copy),
        cmocka_unit_test (test_lender_waits_for_a_reader),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
