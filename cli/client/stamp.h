/*  stamp - notes on a large file that its content was checked, so that it need not be read again

    The extended attribute user.nexus.stamp is a hash of the names of the file's chunks, of its size,
    its times and its inode, and of the boot ID. So it ends with any change of the file, and with a
    power failure that may have lost a part of it. nexus/_client/download.py writes the same.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

/*  Notes that an open file has this content. Does nothing if the file is small, or cannot have the
    attribute. */
void stamp_write (int fd, const bundle_file_t *file);
/*  Returns true if an open file has had this content since stamp_write. */
bool stamp_is_valid (int fd, const bundle_file_t *file);
