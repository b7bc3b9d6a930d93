/*  rate_rule - finds a path whose rate is under half of the usual one

    Only the time in which tensors wait for the network counts, so a pause or a smaller model changes
    nothing. More connections that share a link make each one slower, but not their sum. So the rate
    of a connection must fall, and also its products with the number of connections that leave its
    site, and that enter the other site.
*/
#include "actors/anomalies/rules.h"
#include "runtime/record/units.h"

#include <math.h>
#include <stdio.h>

enum {
    MINUTES = 10,
    SAMPLE_US = 500000, /* of waiting in a minute; less is no measurement */
    LEARN_SAMPLES = 5,  /* before there is a usual rate */
    MEAN_SAMPLES = 60,  /* of which it is about the mean */
    SLOW_SAMPLES = 3,
    GAP_MINUTES = 60, /* between measurements of one slow time */
    FORGET_MINUTES = 7 * 24 * 60
};
enum { OWN, LEAVING, ENTERING, MEASURES };

/*  From a worker to a site. */
typedef struct {
    char worker[RULES_NAME_SIZE], from[RULES_NAME_SIZE], to[RULES_NAME_SIZE];
    double bytes, us;      /* in this minute */
    uint64_t peers;        /* the most in one report of this minute */
    uint64_t report_peers; /* in the report that is being read */
    double usual[MEASURES];
    unsigned samples, slow_samples;
    int64_t seen, slow_since; /* minutes */
} stream_t;

typedef struct {
    uint64_t peers[MEASURES]; /* LEAVING and ENTERING */
} site_load_t;

static stream_t *upsert_stream (rules_t *self, const char *worker, const char *from,
                                const traffic_row_t *row)
{
    if (!row->counts.limited_us || strcmp (from, row->site) == 0)
        return NULL;
    stream_t *stream = cases_upsert (&self->streams, sizeof *stream, RULES_CASES_MAX,
                                     CASE_KEY (worker, from, row->site));
    if (stream && !*stream->worker) {
        rules_copy_name (stream->worker, worker);
        rules_copy_name (stream->from, from);
        rules_copy_name (stream->to, row->site);
        stream->seen = self->minute;
    }
    return stream;
}

void rate_rule_note (rules_t *self, const char *worker, const site_traffic_t *traffic)
{
    for (size_t i = 0; i < traffic->rows.count; i++) {
        const traffic_row_t *row = &traffic->rows.items[i];
        stream_t *stream = upsert_stream (self, worker, traffic->site, row);
        if (!stream)
            continue;
        stream->bytes += (double)row->counts.limited_bytes;
        stream->us += (double)row->counts.limited_us;
        stream->report_peers += row->limited_peers;
    }
    for (size_t i = 0; i < traffic->rows.count; i++) {
        stream_t *stream = upsert_stream (self, worker, traffic->site, &traffic->rows.items[i]);
        if (!stream)
            continue;
        stream->peers = stream->report_peers > stream->peers ? stream->report_peers : stream->peers;
        stream->report_peers = 0;
    }
}

static void raise_slow (rules_t *self, const stream_t *stream, double rate)
{
    char detail[100];
    snprintf (detail, sizeof detail, "rate to %s", stream->to);
    rules_find (
        self, ANOMALY_WORSE_PATH, stream->from, detail,
        "for %d minutes, %s has sent to site %s at under half of its usual rate: now %s/s, "
        "usually %s/s, to each peer. Check the links of both sites for other traffic and for loss",
        (int)(self->minute - stream->slow_since + 1), stream->worker, stream->to,
        figure_bytes ((uint64_t)fmin (rate, 1e15)).text,
        figure_bytes ((uint64_t)fmin (stream->usual[OWN], 1e15)).text);
}

static void judge (rules_t *self, stream_t *stream, const double rates[MEASURES])
{
    bool slow = stream->samples >= LEARN_SAMPLES;
    for (size_t i = 0; i < MEASURES; i++)
        slow &= rates[i] < stream->usual[i] / 2;
    if (!slow || self->minute - stream->seen > GAP_MINUTES)
        stream->slow_samples = 0;
    stream->seen = self->minute;
    if (slow && !stream->slow_samples++)
        stream->slow_since = self->minute;
    if (slow &&
        (stream->slow_samples < SLOW_SAMPLES || self->minute - stream->slow_since + 1 < MINUTES))
        return; /* the usual rate must not follow it before it is raised */
    if (slow)
        raise_slow (self, stream, rates[OWN]);
    stream->samples += stream->samples < MEAN_SAMPLES;
    for (size_t i = 0; i < MEASURES; i++)
        stream->usual[i] += (rates[i] - stream->usual[i]) / stream->samples;
}

static uint64_t *find_load (cases_t *loads, const char *site, size_t measure)
{
    site_load_t *load = cases_upsert (loads, sizeof *load, SIZE_MAX, CASE_KEY (site));
    return &load->peers[measure];
}

void rate_rule_end_minute (rules_t *self)
{
    cases_t loads = {0};
    for (size_t i = 0; i < self->streams.count; i++) {
        stream_t *stream = self->streams.items[i].value;
        if (stream->us <= 0)
            continue;
        stream->peers += !stream->peers;
        *find_load (&loads, stream->from, LEAVING) += stream->peers;
        *find_load (&loads, stream->to, ENTERING) += stream->peers;
    }
    for (size_t i = self->streams.count; i-- > 0;) {
        stream_t *stream = self->streams.items[i].value;
        if (stream->us >= SAMPLE_US) {
            double rate = stream->bytes * 1e6 / stream->us;
            judge (self, stream,
                   (double[]){rate, rate * (double)*find_load (&loads, stream->from, LEAVING),
                              rate * (double)*find_load (&loads, stream->to, ENTERING)});
        }
        stream->bytes = stream->us = 0;
        stream->peers = 0;
        if (self->minute - stream->seen > FORGET_MINUTES)
            cases_remove (&self->streams, i);
    }
    cases_free (&loads);
}

void rate_rule_excuse (rules_t *self)
{
    for (size_t i = 0; i < self->streams.count; i++) {
        stream_t *stream = self->streams.items[i].value;
        stream->bytes = stream->us = 0;
        stream->slow_samples = 0;
    }
}
