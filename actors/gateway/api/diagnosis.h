/*  diagnosis - says in a sentence why a training is slow

    Pure functions.
*/
#pragma once

#include "actors/protocol/messages/api.h"

enum { DIAGNOSIS_MAX = 300 };

/*  Writes the sentence. The ranks of the profile are sorted, the slowest first. tasks: all ranks of
    the job. */
void diagnosis_write (const job_t *job, const task_t *tasks, size_t count,
                      const job_profile_t *profile, char text[DIAGNOSIS_MAX]);
/*  Returns the worker whose link explains which paths are slow, or NULL. */
const char *diagnosis_find_slow_link (const job_profile_t *profile);
/*  Adds the remedy for a job with tunnels through a master, if the sentence blames the network. */
void diagnosis_advise_open_worker (char text[DIAGNOSIS_MAX]);
/*  Writes how gradients are encoded, and why, as the rank or aggregator says that encodes most. */
void diagnosis_write_encoding (const exchange_profile_t *chosen, char text[DIAGNOSIS_MAX]);
/*  Replaces the sentence when a master has slowed down the tunnels of the job, unless the ranks
    hardly wait for data. bandwidth: its tunnel.bandwidth, in bytes each second. */
void diagnosis_write_tunnel_limit (const job_profile_t *profile, const char *master,
                                   uint64_t bandwidth, char text[DIAGNOSIS_MAX]);
