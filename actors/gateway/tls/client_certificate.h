/*  client_certificate - checks the TLS certificates of users and of workers that join

    The files api.user_authority and api.client_authority contain the authorities of users and of
    workers. They may also contain their revocation lists (CRL). Everything is in PEM form. The two
    are apart, so that a machine cannot get a certificate with the name of a user. Without these
    files the server asks for no certificate.
*/
#pragma once

#include "actors/protocol/messages/api_token.h"
#include "actors/protocol/messages/config.h"

#include <gnutls/x509.h>

typedef struct {
    gnutls_x509_trust_list_t users, workers; /* NULL: not configured */
} client_authorities_t;

/*  Loads the files that config names. The credentials get the names of the authorities, by which a
    client chooses its certificate. Returns -1 with an error that names the file; then *ret_self is
    unchanged. */
int client_authorities_load (client_authorities_t *ret_self, const api_config_t *config,
                             gnutls_certificate_credentials_t credentials, nexus_error_t *error);
void client_authorities_free (client_authorities_t *self);

/*  Checks the certificate of the client of this session. Returns 1 if it is valid, 0 if there is
    none, or -1 with NEXUS_DENIED and the reason. */
int client_certificate_check (const client_authorities_t *authorities, gnutls_session_t tls,
                              api_certificate_t *ret_certificate, nexus_error_t *error);
