/*  apparmor - the remedy where a program needs a profile of AppArmor for user namespaces, as on Ubuntu 24.04 */
#pragma once

#include "runtime/arena.h"

/*  Returns NULL if this process lacks no such profile. Else writes one into the worker's directory, and
    returns how the machine's owner installs it, in at most 200 bytes. */
const char *apparmor_find_remedy (const char *dir, arena_t *arena);
