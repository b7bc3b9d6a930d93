/*  install_line - the line of shell that makes a machine a worker */
#include "cli/setup/install_line.h"

#include "cli/client/printable.h"
#include "cli/common/shell_word.h"

/*  The pin comes over a connection that the cluster's authority vouches for. A client that trusts the system's
    authorities may talk to a proxy with another key, and there curl needs no pin. Without the "exit", a shell
    would succeed with the empty script of a failed download. */
static const char *compose (const cluster_access_t *cluster, const char *url, const char *pin,
                            arena_t *arena)
{
    const char *check =
        *cluster->authority
            ? arena_printf (arena, "k --pinnedpubkey %s",
                            shell_word (arena, arena_printf (arena, "sha256//%s", pin)))
            : "";
    return arena_printf (arena,
                         "sh -c \"$(curl -fsS%s%s %s || echo exit 69)\" sh --master %s --isolate",
                         strchr (url, '[') ? "g" : "", check,
                         shell_word (arena, arena_printf (arena, "%s/install", url)),
                         shell_word (arena, url));
}

const char *install_line_make (client_t *client, const char *url, arena_t *arena)
{
    const cluster_access_t *cluster = client_cluster (client);
    const char *own, *pin, *version, *line = NULL;
    client_response_t response;
    nexus_error_t error;
    if (client_send (client, &(client_request_t){.path = "/install/source"}, &response, &error))
        return NULL;
    json_t *json = json_loadb ((const char *)response.body.data, response.body.size, 0, NULL);
    if (!json_unpack (json, "{s:s, s:s, s:s}", "url", &own, "pin", &pin, "version", &version) &&
        *version)
        line = compose (cluster,
                        url                           ? url
                        : *cluster->authority && *own ? own
                                                      : cluster->endpoints[0],
                        pin, arena);
    json_decref (json);
    client_response_free (&response);
    return line;
}

void install_line_print (FILE *stream, const char *line, const char *token, const char *dir)
{
    if (line) {
        (void)fputs ("To make a Linux machine a worker, run this there. It needs no root:\n\n",
                     stream);
        printable_print (stream, "  %s --token %s\n", line, token);
    } else {
        (void)fputs ("With a portable build, one line installs Nexus on a worker. To get one, run "
                     "this in a checkout of Nexus:\n\n",
                     stream);
        printable_print (stream, "  cmake/portable/build %s/portable\n",
                         dir ? dir : "DIRECTORY_OF_THE_MASTER");
    }
    (void)fputc ('\n', stream);
}
