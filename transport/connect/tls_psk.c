#include "transport/connect/tls_psk.h"

#include "runtime/memory.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#define PRIORITIES \
    "NORMAL:-VERS-ALL:+VERS-TLS1.3:-CIPHER-ALL:+AES-128-GCM:-GROUP-ALL:+GROUP-X25519:+ECDHE-PSK"

typedef struct {
    record_key_t key;
    gnutls_psk_server_credentials_t server;
    gnutls_psk_client_credentials_t client;
} credentials_t;

static int give_key (gnutls_session_t session, const char *name, gnutls_datum_t *ret_key)
{
    const credentials_t *own = gnutls_session_get_ptr (session);
    (void)name;
    *ret_key = (gnutls_datum_t){gnutls_malloc (sizeof own->key), sizeof own->key};
    if (!ret_key->data)
        return -1;
    memcpy (ret_key->data, &own->key, sizeof own->key);
    return 0;
}

static bool set_credentials (gnutls_session_t session, const record_key_t *key, bool serves)
{
    credentials_t *own = memory_new (sizeof *own);
    const gnutls_datum_t raw = {own->key.bytes, sizeof own->key};
    own->key = *key;
    gnutls_session_set_ptr (session, own);
    if (!serves)
        return !gnutls_psk_allocate_client_credentials (&own->client) &&
               !gnutls_psk_set_client_credentials (own->client, "nexus", &raw,
                                                   GNUTLS_PSK_KEY_RAW) &&
               !gnutls_credentials_set (session, GNUTLS_CRD_PSK, own->client);
    if (gnutls_psk_allocate_server_credentials (&own->server))
        return false;
    gnutls_psk_set_server_credentials_function (own->server, give_key);
    return !gnutls_credentials_set (session, GNUTLS_CRD_PSK, own->server);
}

gnutls_session_t tls_psk_new (const record_key_t *key, bool serves, nexus_error_t *error)
{
    gnutls_session_t self = NULL;
    if (gnutls_init (&self, (serves ? GNUTLS_SERVER : GNUTLS_CLIENT) | GNUTLS_NONBLOCK |
                                GNUTLS_NO_SIGNAL | GNUTLS_NO_TICKETS) < 0)
        self = NULL;
    else if (!set_credentials (self, key, serves) ||
             gnutls_priority_set_direct (self, PRIORITIES, NULL) < 0)
        tls_psk_destroy (&self);
    if (!self)
        nexus_error_set (error, NEXUS_EXHAUSTED, "GnuTLS cannot begin TLS 1.3 with a shared key");
    return self;
}

void tls_psk_destroy (gnutls_session_t *self_p)
{
    if (!*self_p)
        return;
    credentials_t *own = gnutls_session_get_ptr (*self_p);
    gnutls_deinit (*self_p);
    *self_p = NULL;
    if (own->server)
        gnutls_psk_free_server_credentials (own->server);
    if (own->client)
        gnutls_psk_free_client_credentials (own->client);
    sodium_memzero (own, sizeof *own);
    free (own);
}
