/*  codec_auto - chooses how data is encoded on the way to other workers */
#include "actors/aggregator/codec_auto.h"

enum { CALM_REPORTS = 15, USED_REPORTS = 2 };

/*  Codecs by increasing loss, with the part of the bytes that they need. */
static const struct {
    data_codec_t codec;
    double part;
} levels[] = {{CODEC_NONE, 1}, {CODEC_BFLOAT16, 0.5}, {CODEC_INT8, 0.254}, {CODEC_INT4, 0.133}};
enum { LEVELS = sizeof (levels) / sizeof (*levels) };

/*  Returns whether sending takes at most that part of the other time. */
static bool is_enough (size_t level, double plain, double rest, double part)
{
    return plain * levels[level].part <= rest * part;
}

/*  Returns the level for the next round. */
static size_t choose (codec_auto_t *self, double plain, double rest)
{
    size_t level = self->level;
    while (level + 1 < LEVELS && !is_enough (level, plain, rest, 0.25))
        level++;
    bool calm = level && level == self->level && is_enough (level - 1, plain, rest, 0.125);
    self->calm = calm ? self->calm + 1 : 0;
    return self->calm == CALM_REPORTS ? level - 1 : level;
}

bool codec_auto_report (codec_auto_t *self, const link_load_t *load)
{
    if (!self->used || !load->bytes_per_s)
        return false;
    /*  In parts of the time that has passed. */
    double busy = (double)load->sent / (double)load->bytes_per_s;
    /*  What was encoded may leave only after this report, and may take long. */
    self->used = self->used == USED_REPORTS || busy >= 0.5 ? 1 : 0;
    busy = busy < 0.95 ? busy : 0.95;
    double rest = 1 - busy, plain = busy / levels[self->level].part;
    unsigned percent = (unsigned)(100 * plain / (plain + rest));
    size_t level = choose (self, plain, rest);
    bool changed = level != self->level;
    if (changed)
        self->calm = 0;
    if (changed || percent > self->percent)
        self->percent = percent;
    self->bytes_per_s = load->bytes_per_s;
    self->level = level;
    return changed;
}

data_codec_t codec_auto_choice (const codec_auto_t *self)
{
    return levels[self->level].codec;
}

data_codec_t codec_auto_for (codec_auto_t *self, const round_terms_t *terms)
{
    bool adds = terms->operation == OPERATION_UPDATE
                    ? terms->step > 0
                    : terms->operation == OPERATION_ALL_REDUCE &&
                          (terms->reduction == REDUCTION_SUM || terms->reduction == REDUCTION_MEAN);
    if (!adds || terms->type != TYPE_FLOAT32)
        return CODEC_NONE;
    if (terms->codec != CODEC_AUTO)
        return (data_codec_t)terms->codec;
    if (terms->operation == OPERATION_ALL_REDUCE && terms->reduction == REDUCTION_SUM)
        return CODEC_NONE; /* programs sum exact numbers, and gradients are means */
    self->used = USED_REPORTS;
    return codec_auto_choice (self);
}

void codec_auto_describe (const codec_auto_t *self, exchange_profile_t *profile)
{
    if (!self->level)
        return;
    profile->codec = (int)codec_auto_choice (self);
    profile->link_bytes_per_s = self->bytes_per_s;
    profile->plain_percent = self->percent;
}
