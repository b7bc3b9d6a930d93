/*  own_archive - lets a master that is a portable build hand itself out (actors/gateway/install) */
#pragma once

#include "runtime/log.h"

/*  Makes the archive in DIR/portable, unless it is there. That takes about a second. Does nothing if this
    program is no portable build. A failure is only logged. */
void own_archive_make (const char *dir, log_t *log);
