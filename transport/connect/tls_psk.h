/*  tls_psk - TLS 1.3 between two nodes that have agreed on a key over CurveZMQ */
#pragma once

#include "runtime/record/record.h"

#include <gnutls/gnutls.h>

/*  Returns a non-blocking session before its handshake, or NULL. */
gnutls_session_t tls_psk_new (const record_key_t *key, bool serves, nexus_error_t *error);
void tls_psk_destroy (gnutls_session_t *self_p);
