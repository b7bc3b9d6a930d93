/*  client_options - the options with which commands reach a cluster, and print its answers

    It turns them into the plain arguments of cli/client/. A command that sends one request and prints
    the response needs only one call of client_run.
*/
#pragma once

#include "cli/client/client.h"
#include "cli/common/options.h"

/*  Options for a command's table. CLUSTER_OPTIONS come last. */
/* clang-format off */
#define JSON_OPTION  {"json", 'j', .doc = "Print JSON (sizes in bytes, times in ms)."}
#define STALE_OPTION {"stale", 0, .doc = "Show what one master knows, even if it is outdated."}
#define WIDE_OPTION  {"wide", 0, .doc = "Print all columns, also on a narrow terminal."}
#define LIST_OPTIONS JSON_OPTION, WIDE_OPTION, STALE_OPTION
/* clang-format on */

/*  The options that choose a cluster and say how to reach it: the last lines of a command's
    table. */
/* clang-format off */
#define CLUSTER_OPTIONS \
    {"dir", 'd', "DIR", {"NEXUS_DIR"}, .group = "Cluster options", \
     .doc = "Read the cluster's address and token from DIR/client.yaml."}, \
    {"context", 0, "NAME", {"NEXUS_CONTEXT"}, .group = "Cluster options", \
     .doc = "Use this cluster of nexus context."}, \
    {"endpoint", 'e', "URL", {"NEXUS_API_ENDPOINT", "LOOMOS_API_ENDPOINT"}, .group = "Cluster options", \
     .doc = "Connect to this master: https://HOST:PORT. Separate several with commas."}, \
    {"token", 0, "TOKEN", {"NEXUS_TOKEN"}, .group = "Cluster options", .doc = "Send this bearer token.", .is_secret = true}, \
    {"client-certificate", 0, "FILE", {"NEXUS_CLIENT_CERTIFICATE"}, .group = "Cluster options", \
     .doc = "Show this client certificate (PEM) instead of a token."}, \
    {"client-key", 0, "FILE", {"NEXUS_CLIENT_KEY"}, .group = "Cluster options", \
     .doc = "Read its private key from this file, if that is another one."}, \
    {"authority", 0, "FILE", {"NEXUS_AUTHORITY"}, .group = "Cluster options", \
     .doc = "Trust the certificates in this PEM file."}, \
    {"system-authorities", 0, .group = "Cluster options", \
     .doc = "Also trust the system's certificate authorities."}, \
    {"patience", 0, "SECONDS", .def = "10s", .max = 86400, .is_time = true, .group = "Cluster options", \
     .doc = "Keep trying for this long. Without this option, refused connections fail at once."}
/* clang-format on */

/*  Call cluster_access_find and cluster_access_remember with what CLUSTER_OPTIONS say. */
int client_find_cluster (const options_t *options, cluster_access_t *access, nexus_error_t *error);
void client_remember_master (const options_t *options, const char *url);

/*  Creates a client for the cluster that the options name. The table must include
    CLUSTER_OPTIONS; --json and --stale are used if the table has them. Returns NULL with an
    error. */
client_t *client_new (const options_t *options, nexus_error_t *error);

/*  Sends a GET (body NULL) or a POST with a JSON body, and prints the response: with --json as
    it was received, otherwise with print. Returns the command's exit code. */
int client_print (client_t *self, const options_t *options, const char *path, const char *body,
                  const record_t *record, void (*print) (const void *value));

/*  Runs a whole command: creates a client, calls client_print, and destroys the client. Each {}
    in the path is replaced by the next text, which is escaped. */
int client_run (const options_t *options, const char *body, const record_t *record,
                void (*print) (const void *value), const char *path, ...);
