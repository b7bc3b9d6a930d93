/*  bulk_copy - copies pieces of tensors at the same speed for all addresses

    The memcpy of glibc 2.36 uses REP MOVSB for pieces from 2 KiB to some hundred KiB. On AMD's Zen 3 that is
    five times slower if the target lies a few bytes further in its page than the source. A large block of malloc and
    shared memory always differ that way.
*/
#pragma once

#include <stddef.h>

/*  As memcpy. */
void bulk_copy (void *restrict target, const void *restrict source, size_t size);
