/*  holdings - the batches of one rank, from their lease until the coordinator knows them as merged

        queued -> issued -> unmerged -> news -> told

    The coordinator can take queued batches back. Issued ones are with the program. All are places
    (coordination.h). Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/intervals.h"

typedef struct {
    interval_t range;
    uint64_t next; /* the first place that is not trained */
} issued_t;

typedef struct {
    interval_t range;
    uint64_t sends; /* how many sends had begun when it was trained; later ones contain it */
    uint64_t first_sends; /* the same for its first samples */
} unmerged_t;

typedef struct {
    intervals_t queued;
    ARRAY (issued_t) issued;
    ARRAY (unmerged_t) unmerged;
    intervals_t news, told;
    uint64_t told_sequence; /* the first report with all of told */
    struct {
        bool is_begun, is_rejected;
        uint64_t sends;
    } part; /* of the next batch, if the program trains it in several steps */
} holdings_t;

void holdings_free (holdings_t *self);

/*  Replaces the queue by those leased batches that the rank has not begun, and that are not done. */
void holdings_set_queue (holdings_t *self, const record_ints_t *leased, const intervals_t *done);
/*  Issues up to size queued batches of one pass. The queue must not be empty. */
interval_t holdings_issue (holdings_t *self, uint64_t size);
/*  Returns the issued range with these bounds, or NULL. */
issued_t *holdings_find_issued (const holdings_t *self, interval_t range);
/*  Marks its next batches as trained, and returns them. It must have so many. */
interval_t holdings_train (holdings_t *self, issued_t *issued, uint64_t batches, uint64_t sends);
/*  Notes that the model has a part of the next batch. A rejected send of that part drops the batch. */
void holdings_train_part (holdings_t *self, uint64_t sends);
/*  Drops what was trained while the count of sends was from first to below end. */
void holdings_reject (holdings_t *self, uint64_t first, uint64_t end);
/*  Marks as merged what was trained while that count was below end, also in done. */
void holdings_merge (holdings_t *self, uint64_t end, intervals_t *done);

/*  Add the batches that the rank will train, or has not merged, to a set. */
void holdings_list_leased (const holdings_t *self, intervals_t *places);
void holdings_list_unmerged (const holdings_t *self, intervals_t *places);
/*  Adds the merged batches that the report with this sequence number must name. */
void holdings_tell (holdings_t *self, uint64_t sequence, intervals_t *places);
/*  Notes that the coordinator has got that report. */
void holdings_confirm (holdings_t *self, uint64_t sequence);
