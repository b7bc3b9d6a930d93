/*  tls_files - the API's certificate and key, as PEM files

    A master creates missing files: an ECDSA P-256 key (mode 0600), and a certificate that the
    cluster's authority has signed (tls_authority.h), followed by those of all trusted authorities, so
    that clients can use a copy of the file. It is valid for 30 days, and for localhost, 127.0.0.1, ::1, the machine's name, and the given names. A name
    that means "all addresses" stands for those of the machine. The certificate is replaced after 20
    days, or if the names or the trusted roots change; after a retirement the key is replaced too.
    Certificates from elsewhere are never replaced.

    Each file is written under a temporary name, synced and renamed, so a crash never leaves an
    incomplete file. For I/O actors only.
*/
#pragma once

#include "runtime/buffer.h"
#include "transport/roots.h"

enum { TLS_NAMES_MAX = 24 };

typedef struct {
    const char *certificate, *key; /* paths */
    const char *const *names;      /* more host names and addresses, NULL-terminated */
    const roots_t *roots;          /* from which the authorities are derived */
    bool keeps_key;                /* the operator has named its file */
} tls_files_t;

/*  Creates what is missing, and renews the certificate if it is time. now_s: seconds since 1970.
    Returns -1 with an error that names the file, for example if a certificate has no key, or if a
    file cannot be read or written. */
int tls_files_ensure (const tls_files_t *self, int64_t now_s, nexus_error_t *error);

/*  Appends the file's text and a NUL that is not counted, so that the text is a C string. */
int tls_files_read (const char *path, buffer_t *out, nexus_error_t *error);
