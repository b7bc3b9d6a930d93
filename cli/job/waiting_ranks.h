/*  waiting_ranks - prints which ranks wait in calls of communicators, and for whom */
#pragma once

#include "actors/protocol/messages/api.h"

/*  Prints a line for each such rank, up to most. */
void waiting_ranks_print (const job_profile_t *profile, size_t most);
