/*  tls_identity - what the servers of a master need for TLS: certificate, key, allowed algorithms

    All servers of a master use the same files. The first one that starts creates them if they are
    missing (tls_files.h). For I/O actors only. A server has its own tls_identity_t, because actors
    share no memory.
*/
#pragma once

#include "actors/gateway/tls/client_certificate.h"
#include "actors/gateway/tls/tls_files.h"
#include "actors/protocol/messages/config.h"
#include "runtime/array.h"

#include <gnutls/gnutls.h>

typedef struct {
    const api_config_t *config;
    const char *dir;          /* the directory of the node */
    const char *const *names; /* more host names and addresses of this master; or NULL */
    const roots_t *roots;     /* from which the authorities of the cluster are derived */
} tls_identity_args_t;

enum { TLS_RETIRED_NAMES_MAX = 8 };

typedef struct {
    gnutls_certificate_credentials_t credentials;
    gnutls_priority_t priorities;
    client_authorities_t authorities; /* of clients, which need not have a certificate */
    char certificate_path[1200], key_path[1200];
    tls_identity_args_t args;
    const char *names[TLS_NAMES_MAX + 1];
    int64_t checked_s;   /* when the certificate was last checked for renewal */
    uint64_t generation; /* of the roots, at that time */
    /*  For the header X-Nexus-Authorities: the names of the trusted authorities, and with a "-" those
        of the last ones that are not trusted. "": the certificate is from elsewhere. */
    char announced[(ROOTS_TRUSTED_MAX + TLS_RETIRED_NAMES_MAX) * 18];
    uint64_t version;                                  /* of the files that were loaded */
    ARRAY (gnutls_certificate_credentials_t) replaced; /* open sessions may use them */
} tls_identity_t;

/*  Loads the files that the configuration names, by default api-cert.pem and api-key.pem in the
    directory of the node. What args points to must outlive *self, which must not move in memory. On
    failure, *self is empty, and the error names the file. */
int tls_identity_load (tls_identity_t *self, const tls_identity_args_t *args, nexus_error_t *error);
/*  Renews the certificate if it is time, and loads changed files. Call it every second. Open
    connections continue. Returns -1 with the reason, once for each change, if the new files are
    invalid; then the old ones stay in use. */
int tls_identity_refresh (tls_identity_t *self, nexus_error_t *error);
/*  Returns whether the roots have changed, so that tls_identity_refresh should not wait. Cheap. */
bool tls_identity_is_behind (const tls_identity_t *self);
void tls_identity_free (tls_identity_t *self);

/*  Returns a session for a connection that a client has opened, or NULL. protocol: what ALPN must
    agree on ("h2"), or NULL. The descriptor must be non-blocking. */
gnutls_session_t tls_identity_accept (const tls_identity_t *self, int fd, const char *protocol);
