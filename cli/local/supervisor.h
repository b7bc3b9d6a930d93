/*  supervisor - runs the nodes of a local cluster

    Starts each node as a separate process, with the same command and files as a node that is set up
    by hand. The masters start before the workers. The supervisor restarts nodes that end, and stops
    all of them on SIGTERM or SIGINT.
*/
#pragma once

#include "cli/local/local_cluster.h"

/*  Receives the exit code and the text to print. It is called once, when the cluster is ready or
    cannot start. */
typedef void supervisor_report_t (void *context, int code, const char *text);

/*  Runs the cluster in DIR until a signal stops it. is_new: the cluster was just created.
    Returns the exit code. */
int supervisor_run (const char *dir, const local_cluster_t *cluster, bool is_new,
                    supervisor_report_t *report, void *context);
