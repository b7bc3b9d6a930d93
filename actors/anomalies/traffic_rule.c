/*  traffic_rule - finds a site that sends far more than its rounds, files and tunnels explain */
#include "actors/anomalies/rules.h"
#include "runtime/record/units.h"

enum { MINUTES = 10, EXCESS_BYTES = 256 << 20 };

typedef struct {
    char name[RULES_NAME_SIZE];
    byte_counts_t minutes[MINUTES]; /* what has left it */
} sender_t;

void traffic_rule_note (rules_t *self, const char *site, const byte_counts_t *counts)
{
    sender_t *sender =
        cases_upsert (&self->sites, sizeof *sender, RULES_CASES_MAX, CASE_KEY (site));
    if (!sender)
        return;
    rules_copy_name (sender->name, site);
    byte_counts_add (&sender->minutes[self->minute % MINUTES], counts);
}

static void judge (rules_t *self, const char *site, const byte_counts_t *sum)
{
    double explained = traffic_explained (sum);
    if ((double)sum->sent <= 2 * explained + EXCESS_BYTES)
        return;
    rules_find (self, ANOMALY_TRAFFIC, site, "",
                "site %s has sent %s to other sites within %d minutes, but its rounds, files and "
                "tunnels explain only %s. %s",
                site, figure_bytes (sum->sent).text, MINUTES,
                figure_bytes ((uint64_t)explained).text,
                sum->repeated > sum->sent / 2
                    ? "The same data is sent again and again: nexus worker paths shows which "
                      "connections break"
                    : "Check its network for heavy loss, and its jobs and workers for misuse");
}

void traffic_rule_end_minute (rules_t *self)
{
    for (size_t i = self->sites.count; i-- > 0;) {
        sender_t *sender = self->sites.items[i].value;
        byte_counts_t sum = {0};
        for (size_t k = 0; k < MINUTES; k++)
            byte_counts_add (&sum, &sender->minutes[k]);
        judge (self, sender->name, &sum);
        sender->minutes[(self->minute + 1) % MINUTES] = (byte_counts_t){0};
        if (!sum.sent && traffic_explained (&sum) <= 0)
            cases_remove (&self->sites, i);
    }
}
