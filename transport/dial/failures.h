/*  failures - the last failure of each way, for the log and for the directory, which shows it to users */
#pragma once

#include "transport/dial/race.h"

typedef struct {
    way_name_t way;
    char reason[200];
    bool recent; /* it has failed since the last connection */
    bool vague;  /* a better reason was asked for */
} way_failure_t;

typedef ARRAY (way_failure_t) failures_t;

/*  Notes why a way has failed. Returns whether to ask for a better reason: once, if it is vague. */
bool failures_note (failures_t *self, const way_name_t *way, const char *reason, bool vague);
void failures_explain (failures_t *self, const way_name_t *way, const char *reason);
bool failures_have_recent (const failures_t *self, const way_name_t *way);
/*  Forgets what does not explain why the connection takes this way. */
void failures_end (failures_t *self, const way_name_t *way);
/*  Forgets the failures of endpoints that are not tried any more. */
void failures_keep (failures_t *self, const endpoints_t *endpoints);
/*  Writes "HOST:PORT: REASON; ...". Returns text. */
const char *failures_text (const failures_t *self, char *text, size_t size);
