/*  rules - what the rules share: the minutes, and the list of findings */
#include "actors/anomalies/rules.h"

#include <stdarg.h>
#include <stdio.h>

enum { AGAIN_MINUTES = 5 };

void rules_copy_name (char name[RULES_NAME_SIZE], const char *text)
{
    snprintf (name, RULES_NAME_SIZE, "%s", text);
}

void rules_find (rules_t *self, anomaly_rule_t rule, const char *subject, const char *detail,
                 const char *format, ...)
{
    const char *name = record_choice_name (&anomaly_rule_choices, (int)rule);
    int64_t *again = cases_upsert (&self->found, sizeof *again, RULES_CASES_MAX,
                                   CASE_KEY (name, subject, detail));
    if (!again || *again > self->minute || self->findings.count == ANOMALY_BATCH_MAX)
        return;
    char message[1024];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (message, sizeof message, format, arguments);
    va_end (arguments);
    finding_t finding = {.anomaly = {.rule = name,
                                     .subject = arena_strdup (&self->arena, subject),
                                     .message = arena_strdup (&self->arena, message)},
                         .detail = arena_strdup (&self->arena, detail)};
    if (self->arena.failed)
        return;
    *again = self->minute + AGAIN_MINUTES;
    *array_add (&self->findings) = finding;
}

void rules_note_traffic (rules_t *self, const char *worker, const site_traffic_t *traffic)
{
    for (size_t i = 0; i < traffic->rows.count; i++)
        if (strcmp (traffic->rows.items[i].site, traffic->site) != 0)
            traffic_rule_note (self, traffic->site, &traffic->rows.items[i].counts);
    rate_rule_note (self, worker, traffic);
}

void rules_end_minute (rules_t *self)
{
    traffic_rule_end_minute (self);
    guessing_rule_end_minute (self);
    rate_rule_end_minute (self);
    tunnel_rule_end_minute (self);
    flapping_rule_end_minute (self);
    self->minute++;
    for (size_t i = self->found.count; i-- > 0;)
        if (*(const int64_t *)self->found.items[i].value <= self->minute)
            cases_remove (&self->found, i);
}

void rules_excuse_paths (rules_t *self)
{
    rate_rule_excuse (self);
    tunnel_rule_excuse (self);
}

void rules_clear_findings (rules_t *self)
{
    self->findings.count = 0;
    arena_reset (&self->arena);
}

void rules_free (rules_t *self)
{
    cases_t *tables[] = {&self->found,   &self->sites,  &self->guessers,
                         &self->streams, &self->routes, &self->nodes};
    for (size_t i = 0; i < sizeof tables / sizeof tables[0]; i++)
        cases_free (tables[i]);
    rules_clear_findings (self);
    array_free (&self->findings);
}
