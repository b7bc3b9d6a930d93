/*  job_stack - nexus job stack, and the stacks in nexus job show */
#pragma once

#include "actors/protocol/messages/api.h"

/*  Prints the ranks that hang, or were killed for that. */
void job_stack_print_hangs (const job_detail_t *detail);
