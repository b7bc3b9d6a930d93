/*  profiler - measures where the time and the bytes of rounds go */
#include "actors/aggregator/profiler.h"

#include "actors/protocol/messages/data.h"
#include "runtime/clock.h"

#include <assert.h>
#include <string.h>

enum {
    MEASUREMENT_MS = 2000,
    FIRST_ROUND_MS = 10000, /* how long a measurement of communicators waits for a first round */
    CODECS = HOP_TRAFFIC_MAX / 2,
    PATHS_MAX = 1024
};
static_assert (CODEC_TOP_K + 1 == CODECS, "each hop has an item for each codec");

void profiler_init (profiler_t *self, const context_t *ctx)
{
    *self = (profiler_t){.has_clock = context_runtime (ctx) != NULL};
}

void profiler_free (profiler_t *self)
{
    array_free (&self->paths);
    array_free (&self->result_paths);
}

void profiler_add_metrics (profiler_t *self, const context_t *ctx)
{
    static const char *const labels[] = {
        [WORK_ENCODING] = "work=\"encoding\"",
        [WORK_DECODING] = "work=\"decoding\"",
        [WORK_SUMMING] = "work=\"summing\"",
    };
    for (size_t i = 0; i < WORK_KINDS; i++)
        self->seconds[i] =
            metrics_counter (context_metrics (ctx), "nexus_aggregator_work_seconds_total",
                             "Processor time of the node's shards", labels[i]);
}

/*  ---- measurements --------------------------------------------------------------------------- */

static uint64_t to_us (int64_t ns)
{
    return ns > 0 ? (uint64_t)ns / 1000 : 0;
}

static void list_traffic (profiler_t *self)
{
    size_t count = 0;
    for (size_t i = 0; i < HOP_TRAFFIC_MAX; i++)
        if (self->sent[i] || self->received[i])
            self->traffic[count++] = (hop_traffic_t){.hop = (int)(i / CODECS),
                                                     .codec = (int)(i % CODECS),
                                                     .sent = self->sent[i],
                                                     .received = self->received[i]};
    self->result.traffic.items = self->traffic;
    self->result.traffic.count = count;
}

static void end_measurement (profiler_t *self, int64_t now_ns, int64_t blocked_ns)
{
    int64_t took_ns = now_ns - self->begun_ns, blocked = blocked_ns - self->blocked_ns;
    /*  Chunks overlap. So the time of the program is divided as the chunks spent theirs. */
    double waited = self->answered_ns > 0 ? (double)self->waited_ns / (double)self->answered_ns : 0;
    blocked = blocked < took_ns ? blocked : took_ns;
    self->result = (exchange_profile_t){.rounds = self->rounds,
                                        .time_us = to_us (took_ns),
                                        .blocked_us = to_us (blocked),
                                        .waiting_us = to_us ((int64_t)((double)blocked * waited)),
                                        .encoding_us = to_us (self->work_ns[WORK_ENCODING]),
                                        .decoding_us = to_us (self->work_ns[WORK_DECODING]),
                                        .summing_us = to_us (self->work_ns[WORK_SUMMING])};
    list_traffic (self);
    self->result_paths.count = 0;
    for (size_t i = 0; i < self->paths.count; i++)
        *array_add (&self->result_paths) = self->paths.items[i];
    self->result.paths.items = self->result_paths.items;
    self->result.paths.count = self->result_paths.count;
}

static void begin_measurement (profiler_t *self, int64_t now_ns, int64_t blocked_ns)
{
    self->measurement++;
    self->begun_ns = now_ns;
    self->blocked_ns = blocked_ns;
    self->rounds = 0;
    self->answered_ns = self->waited_ns = 0;
    memset (self->work_ns, 0, sizeof (self->work_ns));
    memset (self->sent, 0, sizeof (self->sent));
    memset (self->received, 0, sizeof (self->received));
    self->paths.count = 0;
}

void profiler_begin_round (profiler_t *self, tensor_rounds_t *tensor, int64_t now_ns,
                           int64_t blocked_ns)
{
    bool ends = self->measurement && tensor->measurement == self->measurement &&
                now_ns - self->begun_ns >= MS_TO_NS (MEASUREMENT_MS);
    if (ends)
        end_measurement (self, now_ns, blocked_ns);
    if (ends || !self->rounds)
        begin_measurement (self, now_ns, blocked_ns);
    if (tensor->measurement != self->measurement)
        *tensor = (tensor_rounds_t){.measurement = self->measurement};
    tensor->count++;
    if (tensor->count > self->rounds)
        self->rounds = tensor->count;
}

void profiler_note_calls (profiler_t *self, int64_t now_ns, int64_t blocked_ns)
{
    int64_t least_ns = MS_TO_NS (self->rounds ? FIRST_ROUND_MS : MEASUREMENT_MS);
    bool has_rounds = self->rounds && self->result.rounds;
    if (self->measurement && (has_rounds || now_ns - self->begun_ns < least_ns))
        return;
    self->rounds = 0; /* they have not ended */
    if (self->measurement)
        end_measurement (self, now_ns, blocked_ns);
    begin_measurement (self, now_ns, blocked_ns);
}

static exchange_path_t *find_or_add_path (profiler_t *self, const record_key_t *node)
{
    for (size_t i = 0; i < self->paths.count; i++)
        if (record_key_equal (&self->paths.items[i].node, node))
            return &self->paths.items[i];
    if (self->paths.count == PATHS_MAX)
        return NULL;
    exchange_path_t *path = array_add (&self->paths);
    path->node = *node;
    return path;
}

void profiler_add_answer (profiler_t *self, const record_key_t *node, int64_t took_ns,
                          uint64_t waited_us)
{
    int64_t waited_ns = waited_us < to_us (took_ns) ? (int64_t)waited_us * 1000 : took_ns;
    exchange_path_t *path = node ? find_or_add_path (self, node) : NULL;
    self->answered_ns += took_ns;
    self->waited_ns += waited_ns;
    self->all_answered_ns += took_ns;
    self->all_waited_ns += waited_ns;
    if (!path)
        return;
    path->chunks++;
    path->transfer_us += to_us (took_ns - waited_ns);
}

void profiler_add_traffic (profiler_t *self, bool between_workers, data_codec_t codec, size_t sent,
                           size_t received)
{
    /*  Masters of 0.4.0 reject int2, and no payload has the codec auto. */
    size_t i = (between_workers ? CODECS : 0) + (size_t)(codec == CODEC_INT2 ? CODEC_AUTO : codec);
    if (i >= HOP_TRAFFIC_MAX)
        return;
    self->sent[i] += sent;
    self->received[i] += received;
}

/*  ---- computing ------------------------------------------------------------------------------ */

int64_t profiler_begin_work (const profiler_t *self)
{
    return self->has_clock ? clock_now_ns () : 0;
}

void profiler_end_work (profiler_t *self, work_t work, int64_t begun_ns)
{
    int64_t took_ns = profiler_begin_work (self) - begun_ns;
    self->work_ns[work] += took_ns;
    if (self->seconds[work])
        metric_add (self->seconds[work], (double)took_ns / 1e9);
}
