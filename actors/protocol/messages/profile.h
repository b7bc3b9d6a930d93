/*  profile - records that say where the time and the bytes of a training go

    Ranks and aggregators measure their last rounds, and send the result to the agent of their
    worker. A master asks the agents only when a user requests the figures. Nothing is stored. Ids:
    76-79.
*/
#pragma once

#include "actors/protocol/messages/job.h"
#include "actors/protocol/messages/step_figures.h"

/* clang-format off */

#define TRAFFIC_HOPS(E) \
    E (HOP_WITHIN_WORKER, "within_worker")     /* through shared memory, or a socket of the machine */ \
    E (HOP_BETWEEN_WORKERS, "between_workers") /* over the network */
RECORD_ENUM (traffic_hop, TRAFFIC_HOPS)
enum { HOP_TRAFFIC_MAX = 14 }; /* pairs of a hop and a codec */

#define HOP_TRAFFIC(F) \
    F (ENUM, hop, traffic_hop, .flags = RECORD_COLUMN, .doc = "Which way the data took.") \
    F (ENUM, codec, data_codec, .flags = RECORD_COLUMN, .doc = "How it was encoded. auto stands for int2: read codec_name instead.") \
    F (UINT, sent, _, .flags = RECORD_COLUMN, .unit = "bytes", .doc = "How much was sent.") \
    F (UINT, received, _, .unit = "bytes", .doc = "How much was received.") \
    F (STRING, codec_name, _, .since = 5, .max = 16, .doc = "The name of the codec, such as int2. Later releases may have others.")
RECORD_DECLARE (hop_traffic, HOP_TRAFFIC)

/*  Returns the name for a value of the field codec. */
static inline const char *hop_traffic_name_codec (int codec)
{
    return codec == CODEC_AUTO ? "int2" : record_choice_name (&data_codec_choices, codec);
}

/*  Chunks that went to another worker, and whose results came back. */
#define EXCHANGE_PATH(F) \
    F (KEY, node, _, .doc = "That worker.") \
    F (UINT, chunks, _, .doc = "How many.") \
    F (UINT, transfer_us, _, .unit = "us", .doc = "Sum of their times, without waiting for other ranks.")
RECORD_DECLARE (exchange_path, EXCHANGE_PATH)

/*  What a rank or an aggregator has measured during some whole rounds. Sent to the local
    "agent". */
#define EXCHANGE_PROFILE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job. The agent knows it for ranks.") \
    F (BOOL, aggregator, _, .doc = "From an aggregator or a relay, not from a rank.") \
    F (UINT, rank, _, .max = 4095, .doc = "Rank. The agent knows it.") \
    F (UINT, rounds, _, .doc = "How many rounds were measured; 0: none yet, or only calls of communicators.") \
    F (UINT, time_us, _, .unit = "us", .doc = "How long the measurement took.") \
    F (UINT, blocked_us, _, .unit = "us", .doc = "Of that, the program of the rank waited for its calls ...") \
    F (UINT, waiting_us, _, .unit = "us", .doc = "... because contributions of other ranks were missing.") \
    F (UINT, encoding_us, _, .unit = "us", .doc = "Processor time to prepare data for sending.") \
    F (UINT, decoding_us, _, .unit = "us", .doc = "Processor time to read received data.") \
    F (UINT, summing_us, _, .unit = "us", .doc = "Processor time for sums and the optimizer.") \
    F (UINT, stalled_ms, _, .unit = "ms", .doc = "Since then, no call of the rank has made progress; 0: less than 3 s, or no call is open.") \
    F (RECORDS, traffic, hop_traffic, .max = 14, .doc = "By hop and codec.") \
    F (RECORDS, paths, exchange_path, .max = 1024, .since = 1, .doc = "By worker.") \
    F (ENUM, codec, data_codec, .since = 1, .doc = "How it encodes gradients by its own choice; auto: not at all.") \
    F (UINT, link_bytes_per_s, _, .since = 1, .unit = "bytes", .doc = "What its slow connections carry each second.") \
    F (UINT, plain_percent, _, .since = 1, .unit = "%", .doc = "Part of the time that sending without loss would take.") \
    F (STRING, nccl_fault, _, .since = 1, .max = 240, .doc = "From a relay: why the GPUs of its worker do not add their gradients with NCCL; empty: it knows no reason.") \
    F (STRING, waits_for, _, .since = 2, .max = 299, .doc = "With stalled_ms: whom a call of a communicator waits for, and which call; empty: none is open.")
RECORD_DECLARE (exchange_profile, EXCHANGE_PROFILE)

/*  Reads the profiles of a job. A request of "gateway" on a master to "agent" on a worker. The
    reply is an exchange_profiles. */
#define PROFILES_READ(F) F (STRING, job_id, _, .max = 63, .doc = "Job.")
RECORD_DECLARE (profiles_read, PROFILES_READ)
#define EXCHANGE_PROFILES(F) \
    F (RECORDS, profiles, exchange_profile, .max = 8192, .doc = "Of its ranks and aggregators.") \
    F (UINT, files_per_s, _, .since = 2, .unit = "bytes", .doc = "Checkpoints and outputs that the worker sends to the masters each second.") \
    F (UINT, logs_per_s, _, .since = 2, .unit = "bytes", .doc = "The same for logs.") \
    F (RECORDS, steps, rank_steps, .since = 5, .max = 8192, .doc = "Of its ranks that have reported steps in the last seconds.")
RECORD_DECLARE (exchange_profiles, EXCHANGE_PROFILES)

/* clang-format on */
