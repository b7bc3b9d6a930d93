/*  link_test - bytes that only measure the link of a site

        "echo" on a worker <--echo_ask-- "survey" on the leader --link_tests--> "scheduler"

    Ids: 610-612.
*/
#pragma once

#include "runtime/record/record.h"

enum { ECHO_BYTES_MAX = 32 << 10 };

/* clang-format off */

/*  A request. The reply is an echo_answer. */
#define ECHO_ASK(F) \
    F (BYTES, padding, _, .max = ECHO_BYTES_MAX, .doc = "Bytes without a meaning.") \
    F (UINT, wanted, _, .max = ECHO_BYTES_MAX, .unit = "bytes", .doc = "How much padding the answer must have.")
RECORD_DECLARE (echo_ask, ECHO_ASK)

#define ECHO_ANSWER(F) F (BYTES, padding, _, .max = ECHO_BYTES_MAX, .doc = "Bytes without a meaning.")
RECORD_DECLARE (echo_answer, ECHO_ANSWER)

/*  For the local "scheduler", after each change. */
#define LINK_TESTS(F) \
    F (UINT, workers, _, .doc = "How many workers the survey knows that are not silent.") \
    F (BOOL, pending, _, .doc = "The ledger will soon have the first rates of one of their sites.")
RECORD_DECLARE (link_tests, LINK_TESTS)

/* clang-format on */
