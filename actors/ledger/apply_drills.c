/*  apply_drills - commands that start a drill and store its report */
#include "actors/ledger/apply_drills.h"

#include "runtime/record/units.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

static const char *describe (application_t *self, const drill_t *drill)
{
    switch ((drill_phase_t)drill->phase) {
    case DRILL_CUTTING:
        return arena_printf (&self->arena, "the site is cut off from the others for %s",
                             figure_duration ((int64_t)drill->duration_ms).text);
    case DRILL_RECOVERING:
        return "the cut has ended";
    case DRILL_RECOVERED:
        return "all has recovered";
    case DRILL_FAILED:
        break;
    }
    return drill->problems.count ? drill->problems.items[0] : "something has not recovered";
}

static void put (application_t *self, const drill_entry_t *entry)
{
    static const char *const states[] = {[DRILL_CUTTING] = "drill_cut",
                                         [DRILL_RECOVERING] = "drill_mended",
                                         [DRILL_RECOVERED] = "drill_recovered",
                                         [DRILL_FAILED] = "drill_failed"};
    const drill_t *drill = &entry->drill;
    const char *what = describe (self, drill);
    application_put (self, LEDGER_DRILLS, drill_key (drill->id), &drill_entry_record, entry);
    application_add_event (
        self, EVENT_SITE, drill->site, -1, states[drill->phase],
        arena_printf (&self->arena, "drill %s: %s", drill->id, what ? what : ""));
}

int apply_start_drill (application_t *self, const void *body)
{
    drill_entry_t entry = ((const start_drill_t *)body)->entry, last;
    int found = drill_find_newest (self->txn, &self->scratch, &last, self->error);
    self->fatal |= found < 0;
    if (self->fatal || (found && drill_check_ended (&last.drill, self->error)))
        return -1;
    if (!((const start_drill_t *)body)->is_checked)
        return nexus_error_set (self->error, NEXUS_CONFLICT,
                                "another drill has only just ended: try again");
    uint64_t number = found ? strtoull (last.drill.id, NULL, 10) + 1 : 1;
    snprintf (self->value, LEDGER_VALUE_MAX, "%" PRIu64, number);
    entry.drill.id = self->value;
    entry.drill.phase = DRILL_CUTTING;
    /*  So the next leader knows when the cut ends. */
    application_clock (self, entry.begin_clock_ms - DRILL_DELAY_MS);
    put (self, &entry);
    if (number > DRILLS_KEPT) {
        char oldest[24];
        snprintf (oldest, sizeof oldest, "%" PRIu64, number - DRILLS_KEPT);
        application_erase (self, LEDGER_DRILLS, drill_key (oldest));
    }
    return 0;
}

int apply_advance_drill (application_t *self, const void *body)
{
    const drill_t *drill = &((const advance_drill_t *)body)->drill;
    drill_entry_t entry;
    if (!application_get (self, LEDGER_DRILLS, drill_key (drill->id), &entry))
        return self->fatal ? -1
                           : nexus_error_set (self->error, NEXUS_NOT_FOUND, "there is no drill %s",
                                              drill->id);
    if (drill_has_ended (&entry.drill) || drill->phase <= entry.drill.phase)
        return 0; /* two leaders have proposed it */
    entry.drill = *drill;
    if (drill_has_ended (drill)) {
        entry.baselines.count = 0;
        entry.absent.size = 0;
    }
    put (self, &entry);
    return 0;
}
