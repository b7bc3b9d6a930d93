/*  kept - tells which outputs of a job stay on workers */
#pragma once

#include "actors/protocol/messages/api.h"

/*  Prints a line for each run that has such outputs, and why they stay. Prints nothing if there are
    none. */
void kept_print (const job_detail_t *detail);
