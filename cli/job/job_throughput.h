/*  job_throughput - prints whether further machines help, and how far a training is */
#pragma once

#include "actors/protocol/messages/api.h"

/*  Prints nothing for a job that counts no steps. */
void job_throughput_print (const job_throughput_t *throughput);
