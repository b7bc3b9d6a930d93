/*  link_test - bytes that only measure the link of a site */
#include "actors/protocol/messages/link_test.h"

/* clang-format off */
#define RECORD_SELF echo_ask_t
RECORD_DEFINE (echo_ask, 610, 0, "Send or fetch bytes that measure the link of a worker.", ECHO_ASK)
#undef RECORD_SELF
#define RECORD_SELF echo_answer_t
RECORD_DEFINE (echo_answer, 611, 0, "The bytes that were asked for.", ECHO_ANSWER)
#undef RECORD_SELF
#define RECORD_SELF link_tests_t
RECORD_DEFINE (link_tests, 612, 0, "Whether links are being tested.", LINK_TESTS)
#undef RECORD_SELF
/* clang-format on */
