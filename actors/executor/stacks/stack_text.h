/*  stack_text - gives the stacks from py-spy and from faulthandler one form

        wait (threading.py:320)
        load (train.py:12)
        another thread:
          run (tqdm/_monitor.py:60)

    The form has nothing that differs between ranks at the same place: no IDs, and no folders of tasks
    or of installations. The input comes from a job, and may be anything. Pure.
*/
#pragma once

#include "actors/protocol/messages/stack.h"

#define STACK_TEXT_THREAD "another thread:\n"

/*  Both write a valid text of a record; an empty one if the input has no frame. folder: the name of
    the task's directory, between slashes. */
void stack_text_from_faulthandler (const char *dump, const char *folder, char out[STACK_TEXT_MAX]);
void stack_text_from_py_spy (const char *json, const char *folder, char out[STACK_TEXT_MAX]);

/*  Returns the length of the first frames of the main thread. */
size_t stack_text_measure_main (const char *stack, size_t frames);
