/*  check_history - the command nexus check-history: checks whether a history is linearizable */
#include "cli/client/files.h"
#include "cli/common/command.h"
#include "cli/simulate/linearizability.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

enum { HISTORY_SIZE_MAX = 1 << 30 };

static const option_t check_history_options[] = {
    {"work", 'w', "STEPS", .def = "5000000", .min = 1, .max = UINT32_MAX,
     .doc = "Stop the search after this many steps per key."},
    {0},
};

static void explain (const history_t *history, const linearizability_report_t *report)
{
    buffer_t out = {0};
    linearizability_explain (history, report, &out);
    fwrite (out.data, 1, out.size, stdout);
    buffer_free (&out);
}

/*  Runs both checks. The check of versions finds errors that the general one can't, such as a wrong
    order of writes to different keys. */
static int judge (const history_t *history, uint64_t work_max)
{
    linearizability_report_t general, versions;
    linearizability_verdict_t verdict = linearizability_check (history, work_max, &general);
    bool versions_ok = linearizability_check_versions (history, &versions) == LINEARIZABILITY_OK;
    if (verdict == LINEARIZABILITY_OK && versions_ok)
        printf ("linearizable: %zu operations, %zu keys\n", history_count (history),
                history_keys (history));
    else if (verdict == LINEARIZABILITY_UNKNOWN && versions_ok)
        printf ("gave up: ");
    else
        printf ("not linearizable\n");
    if (verdict != LINEARIZABILITY_OK)
        explain (history, &general);
    if (verdict != LINEARIZABILITY_BROKEN && !versions_ok)
        explain (history, &versions);
    if (verdict == LINEARIZABILITY_BROKEN || !versions_ok)
        return 1;
    return verdict == LINEARIZABILITY_OK ? 0 : 2;
}

static int run_check_history (options_t *options)
{
    nexus_error_t error;
    buffer_t text = {0};
    const char *path = options_argument (options, 0);
    if (file_read (path, HISTORY_SIZE_MAX, &text, &error)) {
        buffer_free (&text);
        return command_fail (&error);
    }
    history_t *history = history_parse ((const char *)text.data, text.size, &error);
    buffer_free (&text);
    if (!history) {
        fprintf (stderr, "nexus: %s: %s\n", path, error.text);
        return EX_DATAERR;
    }
    int rc = judge (history, options_number (options, "work"));
    history_destroy (&history);
    return rc;
}

const command_t command_check_history = {
    .name = "check-history",
    .arguments = "FILE",
    .summary = "Check whether a client history is linearizable",
    .details =
        "FILE (\"-\": standard input) lists the operations that clients of a key-value store made, "
        "one per line:\n\n"
        "  nexus-history 1\n"
        "  # CALL RETURN CLIENT OPERATION KEY [VALUE] [if VERSION] = OUTCOME\n"
        "  0.010 0.013 c1 put a 5 = ok 17\n"
        "  0.021 0.022 c2 get a = found 5 17\n\n"
        "CALL and RETURN are seconds of one clock; RETURN is - if no response came. Operations: "
        "get, put, delete; `if VERSION` makes put and delete conditional. Outcomes: ok, found "
        "VALUE, "
        "absent, conflict, failed (not done), unknown (may have been done, or may still be "
        "done).\n\n"
        "Prints \"linearizable\", or a few operations that contradict each other. Exit code: 0 "
        "linearizable, 1 not linearizable, 2 undecided, 65 not a history.",
    .example = "nexus check-history history.txt",
    .options = check_history_options,
    .run = run_check_history,
};
