/*  What py-spy, faulthandler and /proc say about a process. A job controls all of that. */
#include "actors/executor/stacks/process_state.h"
#include "actors/executor/stacks/stack_text.h"

#include <assert.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static void check_stack (const char *stack)
{
    const size_t size = strlen (stack), main_size = stack_text_measure_main (stack, 3);
    assert (record_text_valid (stack, size));
    assert (main_size <= size && (!size || stack[size - 1] == '\n'));
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    char *text = strndup (size ? (const char *)data : "", size), stack[STACK_TEXT_MAX];
    stack_text_from_faulthandler (text, "/a-1.0/", stack);
    check_stack (stack);
    stack_text_from_py_spy (text, "/a-1.0/", stack);
    check_stack (stack);
    assert (!process_stat_parse (text).state || strchr (text, ')'));
    free (text);
    return 0;
}
