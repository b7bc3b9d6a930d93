/*  site_choice - finds the site of a worker that joins without one */
#pragma once

#include "actors/protocol/messages/site_hint.h"

/*  Returns the site of the first neighbour that is under 2 ms away, else that of the hint, which may
    be "". It only opens and closes TCP connections. Without a name lookup it takes at most 100 ms. */
const char *site_choose (const site_hint_t *hint);
