/*  tls_authority - the authority that signs the API certificates of all masters of a cluster

    Its key is derived from the cluster's root key, which all masters have. So all masters have the
    same authority without exchanging anything, and clients that trust it trust all masters, also
    those that are added later. Its certificate can differ between masters in the signature only.

    Each root has its own authority. The oldest trusted one signs, so clients that know only that one
    continue after a rotation, and have time to get the newer ones. It cannot sign these instead:
    the certificate that clients have stored forbids authorities below it.
*/
#pragma once

#include "runtime/buffer.h"
#include "transport/roots.h"

#include <gnutls/x509.h>

typedef struct {
    gnutls_x509_privkey_t key; /* ECDSA P-256 */
    gnutls_x509_crt_t certificate;
} tls_authority_t;

/*  Returns -1 if GnuTLS fails, for example without memory. Then *self is empty. */
int tls_authority_init (tls_authority_t *self, const cluster_root_t *root, nexus_error_t *error);
void tls_authority_free (tls_authority_t *self);

/*  Returns whether the authority has signed the certificate. */
bool tls_authority_signed (const tls_authority_t *self, gnutls_x509_crt_t certificate);

/*  The beginning of the root's public key in hex, which is in the subject of its authority. */
typedef struct {
    char text[17];
} tls_authority_name_t;

tls_authority_name_t tls_authority_name (const cluster_root_t *root);
/*  Returns the name of the authority that the certificate names as its issuer; "" if that is not
    the authority of a cluster. */
tls_authority_name_t tls_authority_issuer (gnutls_x509_crt_t certificate);

/*  Appends the certificates of these roots' authorities in PEM form, in reverse order: clients take
    the last one in a file for the one that signs. */
int tls_authority_write_all (const cluster_root_t *const *roots, size_t count, buffer_t *out,
                             nexus_error_t *error);
