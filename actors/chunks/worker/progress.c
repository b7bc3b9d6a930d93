/*  progress - tells "executor" how far the files of a rank have come, for the rank's reason */
#include "actors/chunks/worker/progress.h"

#include "actors/protocol/messages/kept.h"

#include <stdio.h>

enum { FIRST_MS = 2000, PERIOD_MS = 5000 };

void progress_report (progress_t *self, context_t *ctx, const message_t *request, const char *doing,
                      uint64_t done_bytes, uint64_t total_bytes)
{
    int64_t now_ns = context_now (ctx);
    if (!self->next_ns)
        self->next_ns = now_ns + MS_TO_NS (FIRST_MS);
    if (now_ns < self->next_ns)
        return;
    self->next_ns = now_ns + MS_TO_NS (PERIOD_MS);
    char text[100];
    bool large = total_bytes >> 30;
    double unit = large ? 1 << 30 : 1 << 20;
    snprintf (text, sizeof (text), "%.50s: %.1f of %.1f %s", doing, (double)done_bytes / unit,
              (double)total_bytes / unit, large ? "GiB" : "MiB");
    if (!total_bytes)
        snprintf (text, sizeof (text), "%.50s", doing);
    address_t executor = address_local ("executor", 0);
    pack_progress_t progress = {.request = request->correlation, .text = text};
    self->request = context_request (ctx, &executor, &pack_progress_record, &progress, PERIOD_MS);
}
