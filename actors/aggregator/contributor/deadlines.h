/*  deadlines - how long a rank waits, and what it says meanwhile

    The view says if the rank has to wait for a lost worker, a path or a master. Default time limits
    begin anew when that is over. A limit that the user has set does that only for a rank that is
    preparing or hangs.
*/
#pragma once

#include "runtime/behaviour.h"

enum { DEADLINES_TEXT_MAX = 700 };

/*  All zero at first. */
typedef struct {
    char cause[601];     /* as the view says; "": there is none now */
    int64_t caused_ns;   /* when there was one last */
    int64_t prepared_ns; /* when another rank was preparing or hung last */
    int64_t changed_ns;  /* when it became one of another kind */
    char said[64]; /* the beginning of the cause in the last line; "": the rank has continued */
    int64_t said_ns, since_ns;
} deadlines_t;

/*  Takes group_view.waits_for, which may be NULL. */
void deadlines_set_cause (deadlines_t *self, int64_t now_ns, const char *cause);
/*  Returns whether a wait has reached its limit. limit_ms 0 is the default. */
bool deadlines_is_over (const deadlines_t *self, int64_t now_ns, int64_t since_ns,
                        int64_t limit_ms);
long long deadlines_limit_s (int64_t limit_ms);
/*  Writes the end of the error: the variable that sets the limit, and the cause of the wait. */
void deadlines_explain (const deadlines_t *self, const char *setting,
                        char text[DEADLINES_TEXT_MAX]);

/*  Returns whether a wait that began at since_ns is worth a line in the rank's output now. */
bool deadlines_is_line_due (const deadlines_t *self, int64_t now_ns, int64_t since_ns);
/*  Writes that line. whom: what the rank waits for. */
void deadlines_log_wait (deadlines_t *self, log_t *log, int64_t now_ns, int64_t since_ns,
                         const char *whom);
/*  Reports that a call has succeeded. Writes a line if there was one about the wait. */
void deadlines_log_success (deadlines_t *self, log_t *log, int64_t now_ns);
