/*  load - what each node of a simulation sends, receives and computes

    A turn's processor time includes the encoding and the decoding of what it sends, but no encryption.
*/
#pragma once

#include "runtime/simulator/simulator.h"

/*  Begins to count, on up to so many nodes. */
void load_watch (simulator_t *sim, unsigned nodes);
/*  Prints a row for the one of the nodes from first to below end that has computed most; with details, also
    its actors and its messages. It crashes that node, to see how much memory that frees. */
void load_print (simulator_t *sim, const char *title, unsigned first, unsigned end, bool details);
