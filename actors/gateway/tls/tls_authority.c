/*  tls_authority - the authority that signs the API certificates of all masters of a cluster */
#include "actors/gateway/tls/tls_authority.h"

#include <gmp.h>
#include <nettle/ecc-curve.h>
#include <nettle/ecc.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

/*  99991231235959Z: RFC 5280 uses it for "does not expire". */
#define NEVER       ((time_t)253402300799)
#define BEGIN       ((time_t)1704067200) /* 2024-01-01: before any master has started */
#define NUMBER_SIZE 32
#define SUBJECT     "Nexus cluster "

/*  Derives a number from the root key. Another attempt gives another number. */
static void derive (const cluster_root_t *root, uint8_t attempt, uint8_t number[NUMBER_SIZE])
{
    static const char purpose[] = "nexus api authority";
    crypto_generichash_state state;
    crypto_generichash_init (&state, root->secret_key, sizeof (root->secret_key), NUMBER_SIZE);
    crypto_generichash_update (&state, (const uint8_t *)purpose, sizeof (purpose));
    crypto_generichash_update (&state, &attempt, 1);
    crypto_generichash_final (&state, number, NUMBER_SIZE);
}

/*  Writes a number with leading zeros. */
static void write_number (const mpz_t number, uint8_t out[NUMBER_SIZE])
{
    size_t size = (mpz_sizeinbase (number, 2) + 7) / 8;
    memset (out, 0, NUMBER_SIZE);
    mpz_export (out + NUMBER_SIZE - size, NULL, 1, 1, 1, 0, number);
}

/*  Computes the public key (x, y). Returns false if secret is not in the range of the curve, which
    happens once in 2^32 cases. GnuTLS has no function for this. */
static bool find_point (const uint8_t secret[NUMBER_SIZE], uint8_t x[NUMBER_SIZE],
                        uint8_t y[NUMBER_SIZE])
{
    const struct ecc_curve *curve = nettle_get_secp_256r1 ();
    struct ecc_scalar scalar;
    struct ecc_point point;
    mpz_t a, b;
    mpz_inits (a, b, NULL);
    ecc_scalar_init (&scalar, curve);
    ecc_point_init (&point, curve);
    mpz_import (a, NUMBER_SIZE, 1, 1, 1, 0, secret);
    bool valid = ecc_scalar_set (&scalar, a);
    if (valid) {
        ecc_point_mul_g (&point, &scalar);
        ecc_point_get (&point, a, b);
        write_number (a, x);
        write_number (b, y);
    }
    ecc_scalar_clear (&scalar);
    ecc_point_clear (&point);
    mpz_clears (a, b, NULL);
    return valid;
}

static int make_key (gnutls_x509_privkey_t key, const cluster_root_t *root)
{
    uint8_t secret[NUMBER_SIZE], x[NUMBER_SIZE], y[NUMBER_SIZE], attempt = 0;
    do
        derive (root, attempt++, secret);
    while (!find_point (secret, x, y));
    const gnutls_datum_t numbers[] = {{x, NUMBER_SIZE}, {y, NUMBER_SIZE}, {secret, NUMBER_SIZE}};
    int rc = gnutls_x509_privkey_import_ecc_raw (key, GNUTLS_ECC_CURVE_SECP256R1, &numbers[0],
                                                 &numbers[1], &numbers[2]);
    sodium_memzero (secret, sizeof (secret));
    return rc;
}

static int fill_certificate (gnutls_x509_crt_t certificate, gnutls_x509_privkey_t key,
                             const cluster_root_t *root)
{
    unsigned char id[20];
    char name[40];
    size_t id_size = sizeof (id);
    int length = snprintf (name, sizeof (name), SUBJECT "%s", tls_authority_name (root).text);
    int rc = gnutls_x509_privkey_get_key_id (key, GNUTLS_KEYID_USE_SHA1, id, &id_size);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_version (certificate, 3);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_serial (certificate, "\1", 1);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_dn_by_oid (certificate, GNUTLS_OID_X520_COMMON_NAME, 0, name,
                                            (unsigned)length);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_subject_key_id (certificate, id, id_size);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_activation_time (certificate, BEGIN);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_expiration_time (certificate, NEVER);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_key (certificate, key);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_basic_constraints (certificate, 1, 0);
    if (rc >= 0)
        rc = gnutls_x509_crt_set_key_usage (certificate, GNUTLS_KEY_KEY_CERT_SIGN);
    if (rc >= 0)
        rc = gnutls_x509_crt_sign2 (certificate, certificate, key, GNUTLS_DIG_SHA256, 0);
    return rc;
}

/*  Reads the certificate as others see it: GnuTLS compares names only in certificates that it has
    read. */
static int read_again (gnutls_x509_crt_t *certificate)
{
    gnutls_datum_t text = {0};
    int rc = gnutls_x509_crt_export2 (*certificate, GNUTLS_X509_FMT_DER, &text);
    gnutls_x509_crt_deinit (*certificate);
    *certificate = NULL;
    if (rc >= 0)
        rc = gnutls_x509_crt_init (certificate);
    if (rc >= 0)
        rc = gnutls_x509_crt_import (*certificate, &text, GNUTLS_X509_FMT_DER);
    gnutls_free (text.data);
    return rc;
}

int tls_authority_init (tls_authority_t *self, const cluster_root_t *root, nexus_error_t *error)
{
    *self = (tls_authority_t){0};
    int rc = gnutls_x509_privkey_init (&self->key);
    if (rc >= 0)
        rc = gnutls_x509_crt_init (&self->certificate);
    if (rc >= 0)
        rc = make_key (self->key, root);
    if (rc >= 0)
        rc = fill_certificate (self->certificate, self->key, root);
    if (rc >= 0)
        rc = read_again (&self->certificate);
    if (rc >= 0)
        return 0;
    tls_authority_free (self);
    return nexus_error_set (error, NEXUS_IO, "the authority of the API could not be made: %s",
                            gnutls_strerror (rc));
}

void tls_authority_free (tls_authority_t *self)
{
    if (self->certificate)
        gnutls_x509_crt_deinit (self->certificate);
    if (self->key)
        gnutls_x509_privkey_deinit (self->key);
    *self = (tls_authority_t){0};
}

bool tls_authority_signed (const tls_authority_t *self, gnutls_x509_crt_t certificate)
{
    unsigned status = 0;
    int rc = gnutls_x509_crt_verify (certificate, &self->certificate, 1,
                                     GNUTLS_VERIFY_DISABLE_TIME_CHECKS, &status);
    return rc >= 0 && !status;
}

tls_authority_name_t tls_authority_name (const cluster_root_t *root)
{
    tls_authority_name_t name;
    sodium_bin2hex (name.text, sizeof (name.text), root->public_key.bytes, sizeof (name.text) / 2);
    return name;
}

tls_authority_name_t tls_authority_issuer (gnutls_x509_crt_t certificate)
{
    tls_authority_name_t name = {""};
    char text[64] = "";
    size_t size = sizeof (text), skip = strlen (SUBJECT);
    if (gnutls_x509_crt_get_issuer_dn_by_oid (certificate, GNUTLS_OID_X520_COMMON_NAME, 0, 0, text,
                                              &size) >= 0 &&
        size == skip + sizeof (name.text) - 1 && strncmp (text, SUBJECT, skip) == 0 &&
        strspn (text + skip, "0123456789abcdef") == size - skip)
        memcpy (name.text, text + skip, size - skip);
    return name;
}

int tls_authority_write_all (const cluster_root_t *const *roots, size_t count, buffer_t *out,
                             nexus_error_t *error)
{
    while (count--) {
        tls_authority_t authority;
        gnutls_datum_t text = {0};
        if (tls_authority_init (&authority, roots[count], error))
            return -1;
        int rc = gnutls_x509_crt_export2 (authority.certificate, GNUTLS_X509_FMT_PEM, &text);
        tls_authority_free (&authority);
        if (rc < 0)
            return nexus_error_set (error, NEXUS_IO, "cannot write the authority of the API: %s",
                                    gnutls_strerror (rc));
        buffer_append (out, text.data, text.size);
        gnutls_free (text.data);
    }
    return 0;
}
