/*  pinned_test - pinned pages are not private, because a fork would copy those */
#include "actors/aggregator/contributor/pinned.h"

#include <setjmp.h>
#include <stdarg.h>
#include <sys/wait.h>
#include <unistd.h>
#include <cmocka.h>

static int pin (void *data, size_t size)
{
    return data && size ? 0 : -1;
}

static void unpin (void *data)
{
    (void)data;
}

static void test_a_fork_shares_a_block (void **unused)
{
    (void)unused;
    const cuda_module_t cuda = {.pin = pin, .unpin = unpin};
    pinned_pool_t *pool = pinned_pool_new (&cuda, NULL);
    pinned_t *block = pinned_take (pool, 5000);
    block->data[4999] = 0;
    const pid_t child = fork ();
    if (child == 0) {
        block->data[4999] = 1;
        _exit (0);
    }
    assert_int_equal (waitpid (child, NULL, 0), child);
    assert_int_equal (block->data[4999], 1);
    pinned_return (block);
    pinned_pool_release (pool);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_a_fork_shares_a_block)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
