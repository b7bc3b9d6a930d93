/*  States and steps of a merged chunk, as the other copy sends them, at a second copy. Each byte selects
    a field. The shard checks its invariants after each message, and must free all that it has taken. */
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/shard/shard.h"
#include "actors/protocol/messages/replica.h"
#include "runtime/simulator/harness.h"

#include <math.h>

enum { ELEMENTS = 70, MESSAGES_MAX = 8 };

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

typedef struct {
    const uint8_t *data;
    size_t size;
} input_t;

static unsigned take (input_t *in, unsigned below)
{
    if (!in->size)
        return 0;
    in->size--;
    return *in->data++ % below;
}

static double take_weight (input_t *in)
{
    static const double weights[] = {1, 0, -1, 1e300, (double)NAN};
    return weights[take (in, 5)];
}

static size_t size_of (int codec)
{
    return codec == CODEC_AUTO ? 0 : codec_bound ((data_codec_t)codec, ELEMENTS);
}

/*  Mostly has the size that the message calls for. */
static payload_t *take_payload (input_t *in, size_t size)
{
    uint8_t *bytes;
    size = take (in, 4) == 3 ? take (in, 256) : size;
    if (!size)
        return NULL;
    payload_t *payload = payload_alloc (size, &bytes);
    memset (bytes, (int)take (in, 256), size);
    return payload;
}

static void send_one (harness_t *h, input_t *in, const address_t *from)
{
    int64_t shape = ELEMENTS, hashes[8] = {0};
    merge_tally_t tally = {.member = take (in, 256), .sequence = 1};
    merge_head_t about = {
        .head = {"job-1", 1, 1, 1},
        .terms = {
            .operation = OPERATION_UPDATE, .tensor = "a", .shape = {&shape, 1}, .count = ELEMENTS}};
    about.terms.timeline = 1 + take (in, 2);
    about.serial = take (in, 3);
    about.stamp = take (in, 4);
    int codec = (int)take (in, CODEC_TOP_K + 1);
    if (take (in, 2)) {
        merge_step_t step = {.codec = codec, .tallies = {&tally, 1}};
        step.before = take (in, 4);
        step.round = take (in, 3);
        step.update.optimizer = (int)take (in, OPTIMIZER_ADAMW + 1);
        step.weight = take_weight (in);
        step.result_codec = (int)take (in, CODEC_TOP_K + 1);
        payload_t *payload = take_payload (in, size_of (codec));
        harness_deliver_payload (h, from, &replica_merge_step_record,
                                 &(replica_merge_step_t){about, step}, &payload);
        return;
    }
    merge_state_t state = {
        .codec = codec, .hashes = {hashes, take (in, 9)}, .tallies = {&tally, 1}};
    state.moments = take (in, 3);
    state.has_residual = take (in, 2);
    state.late_weight = take_weight (in);
    size_t arrays = 1 + state.moments + state.has_residual + (state.late_weight > 0);
    payload_t *payload = take_payload (in, arrays * ELEMENTS * sizeof (float) +
                                               state.hashes.count * size_of (codec));
    harness_deliver_payload (h, from, &replica_merge_state_record,
                             &(replica_merge_state_t){about, state}, &payload);
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    input_t in = {data, size};
    group_member_t member = {0};
    group_shard_t shards[] = {{0, 1, {{1}}, "", true}, {1, 1, {{2}}, "", false}};
    group_view_t view = {.job_id = "job-1",
                         .aggregation = {.shards = 1, .chunk_bytes = 4096},
                         .members = {&member, 1},
                         .shards = {shards, 2},
                         .min_ranks = 1};
    shard_args_t args = {.job_id = "job-1", .index = 1, .generation = 1, .view = &view};
    address_t from = address_remote (&shards[0].node, "shard", shard_instance ("job-1", 0));
    harness_t *h = harness_new (&shard_behaviour, &args, &shards[1].node, NULL);
    harness_set_role (h, ROLE_WORKER);
    for (int i = 0; i < MESSAGES_MAX && in.size; i++)
        send_one (h, &in, &from);
    harness_destroy (&h);
    return 0;
}
