/*  job_stack - nexus job stack, and the stacks in nexus job show */
#include "cli/job/job_stack.h"

#include "actors/protocol/messages/stack.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"

#include <inttypes.h>

enum { SHOWN_MAX = 4 }; /* processes of a group, and hangs of a job */

static const option_t stack_options[] = {
    {"rank", 'r', "N", .max = 4095, .doc = "Show only this rank."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};

static void print_indented (const char *text, int indent)
{
    while (*text) {
        const size_t size = strcspn (text, "\n");
        printable_print (stdout, "%*s%.*s\n", indent, "", (int)size, text);
        text += size + (text[size] == '\n');
    }
}

void job_stack_print_hangs (const job_detail_t *detail)
{
    size_t count = 0;
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const hang_t *hang = &detail->tasks.items[i].hang;
        if (!hang->found || count++ >= SHOWN_MAX)
            continue;
        if (hang->killed)
            printf ("Rank %zu hung in attempt %" PRIu64 ", and was killed\n", i, hang->attempt);
        else
            printf ("Rank %zu hangs\n", i);
        print_indented (*hang->stack ? hang->stack : hang->place, 2);
    }
    if (count > SHOWN_MAX)
        printf ("%zu more ranks have hung (--json names them)\n", count - SHOWN_MAX);
}

/*  Prints "Ranks 0-2, 5". */
static void print_rank_ranges (const stack_process_t *processes, size_t count)
{
    printf ("Rank%s", processes[0].rank == processes[count - 1].rank ? "" : "s");
    for (size_t first = 0, last = 0; first < count; first = ++last) {
        while (last + 1 < count && processes[last + 1].rank <= processes[last].rank + 1)
            last++;
        printf ("%s %" PRIu64, first ? "," : "", processes[first].rank);
        if (processes[last].rank != processes[first].rank)
            printf ("-%" PRIu64, processes[last].rank);
    }
}

static void print_group (const stack_group_t *group)
{
    const size_t count = group->processes.count;
    if (!count)
        return;
    print_rank_ranges (group->processes.items, count);
    printf (": %zu process%s%s\n", count, count == 1 ? "" : "es",
            *group->stack ? "" : " without a Python stack");
    for (size_t i = 0; i < count && i < SHOWN_MAX; i++) {
        const stack_process_t *process = &group->processes.items[i];
        printable_print (stdout, "  rank %" PRIu64 " on %s, pid %" PRIu64 ", %s: %s\n",
                         process->rank, process->worker, process->pid, process->state,
                         process->command);
    }
    if (count > SHOWN_MAX)
        printf ("  and %zu more (--json names them)\n", count - SHOWN_MAX);
    print_indented (group->stack, 4);
}

static void print_gaps (const stack_gap_t *gaps, size_t count)
{
    for (size_t first = 0, last = 0; first < count; first = ++last) {
        while (last + 1 < count && gaps[last + 1].rank == gaps[last].rank + 1 &&
               !strcmp (gaps[last + 1].reason, gaps[first].reason))
            last++;
        if (first == last)
            printf ("Rank %" PRIu64 " is", gaps[first].rank);
        else
            printf ("Ranks %" PRIu64 "-%" PRIu64 " are", gaps[first].rank, gaps[last].rank);
        printable_print (stdout, " missing: %s\n", gaps[first].reason);
    }
}

static void print_stacks (const void *value)
{
    const job_stacks_t *stacks = value;
    for (size_t i = 0; i < stacks->groups.count; i++) {
        print_group (&stacks->groups.items[i]);
        if (i + 1 < stacks->groups.count || stacks->missing.count)
            putchar ('\n');
    }
    print_gaps (stacks->missing.items, stacks->missing.count);
}

static int run_stack (options_t *options)
{
    nexus_error_t error;
    char rank[24] = "-1";
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    if (options_source (options, "rank") != OPTION_UNSET)
        (void)snprintf (rank, sizeof (rank), "%u", (unsigned)options_number (options, "rank"));
    client_set_wait (client, STACKS_ANSWER_MS);
    const char *path =
        client_path (client, "/api/v1/jobs/{}/stacks?rank={}", options_argument (options, 0), rank);
    const int rc = client_print (client, options, path, NULL, &job_stacks_record, print_stacks);
    client_destroy (&client);
    return rc;
}

const command_t command_job_stack = {
    .name = "job stack",
    .arguments = "ID",
    .summary = "Show where the processes of a job are",
    .details =
        "Prints the Python stacks of all processes of all ranks, the innermost frame first.\n"
        "Equal stacks are grouped, and the rarest one comes first. Other programs show their\n"
        "command, state and wait channel. The job continues. Only its owner and admins may\n"
        "do this.",
    .example = "nexus job stack mnist-1\n"
               "nexus job stack mnist-1 --rank 2 --json",
    .options = stack_options,
    .run = run_stack,
};
