/*  pull_errors - what an error of skopeo means */
#include "actors/executor/setup/pull_errors.h"

#include "actors/executor/setup/puller.h"

#include <string.h>

#define LOGIN "; check its name, and the secret " PULLER_SECRET
#define NAME  "; check its name and tag"
#define REACH "; check that the worker reaches the registry"
#define LIMIT "; the registry limits pulls: wait, or log in with the secret " PULLER_SECRET

/*  The first match decides. Versions of skopeo have different words for one answer of a registry. */
/* clang-format off */
static const pull_error_t errors[] = {
    {"toomanyrequests",         PULL_MAY_RECOVER, LIMIT},
    {"too many requests",       PULL_MAY_RECOVER, LIMIT},
    {"StatusCode: 429",         PULL_MAY_RECOVER, LIMIT},
    {"permission denied",       PULL_OF_WORKER,   ""},
    {"no space left",           PULL_OF_WORKER,   ""},
    {"quota exceeded",          PULL_OF_WORKER,   ""},
    {"no image found in",       PULL_OF_WORKER,   ""},
    {"image rejected",          PULL_OF_WORKER,   ""},
    {"x509:",                   PULL_OF_WORKER,   "; the worker needs the registry's authority in SSL_CERT_FILE"},
    {"docker.image.rootfs.diff.tar.zstd",
                                PULL_OF_WORKER,   "; skopeo reads zstd only in OCI's format: push with oci-mediatypes=true, or gzip"},
    {"unsupported",             PULL_OF_WORKER,   ""},
    {"unauthorized",            PULL_REFUSED,     LOGIN},
    {"denied:",                 PULL_REFUSED,     LOGIN},
    {"is denied",               PULL_REFUSED,     LOGIN},
    {"authentication required", PULL_REFUSED,     LOGIN},
    {"invalid username",        PULL_REFUSED,     LOGIN},
    {"403 (Forbidden)",         PULL_REFUSED,     LOGIN},
    {"403 Forbidden",           PULL_REFUSED,     LOGIN},
    {"manifest unknown",        PULL_REFUSED,     NAME},
    {"name unknown",            PULL_REFUSED,     NAME},
    {"StatusCode: 404",         PULL_REFUSED,     NAME},
    {"invalid reference",       PULL_REFUSED,     NAME},
    {"dial tcp",                PULL_MAY_RECOVER, REACH},
    {"status: 50",              PULL_MAY_RECOVER, REACH},
    {"",                        PULL_MAY_RECOVER, ""}};
/* clang-format on */

const pull_error_t *pull_error_find (const char *output)
{
    const pull_error_t *error = errors;
    while (!strstr (output, error->words))
        error++;
    return error;
}
