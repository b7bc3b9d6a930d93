/*  client_certificate - checks the TLS certificates of users and of workers that join */
#include "actors/gateway/tls/client_certificate.h"

#include "actors/gateway/tls/tls_files.h"
#include "runtime/record/record.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

enum { CHAIN_MAX = 8 };

/*  ---- the authorities --------------------------------------------------------------- */

/*  Returns what is missing in the text, or NULL. */
static const char *add_text (gnutls_x509_trust_list_t list, const buffer_t *file,
                             gnutls_certificate_credentials_t credentials)
{
    gnutls_datum_t text = {file->data, (unsigned)file->size};
    if (gnutls_x509_trust_list_add_trust_mem (list, &text, NULL, GNUTLS_X509_FMT_PEM, 0, 0) <= 0 ||
        gnutls_certificate_set_x509_trust_mem (credentials, &text, GNUTLS_X509_FMT_PEM) < 0)
        return "certificate";
    if (strstr ((const char *)file->data, "BEGIN X509 CRL") &&
        gnutls_x509_trust_list_add_trust_mem (list, NULL, &text, GNUTLS_X509_FMT_PEM, 0, 0) <= 0)
        return "revocation list";
    return NULL;
}

static int load_list (gnutls_x509_trust_list_t *list, const char *setting, const char *path,
                      gnutls_certificate_credentials_t credentials, nexus_error_t *error)
{
    buffer_t file = {0};
    if (!path || !*path)
        return 0;
    if (gnutls_x509_trust_list_init (list, 0) < 0)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "GnuTLS has no memory for the API");
    int rc = tls_files_read (path, &file, error);
    const char *missing = rc ? NULL : add_text (*list, &file, credentials);
    buffer_free (&file);
    if (missing)
        rc =
            nexus_error_set (error, NEXUS_INVALID, "%s has no valid %s in PEM form", path, missing);
    return rc ? nexus_error_prefix (error, "api.%s: ", setting) : 0;
}

int client_authorities_load (client_authorities_t *ret_self, const api_config_t *config,
                             gnutls_certificate_credentials_t credentials, nexus_error_t *error)
{
    client_authorities_t self = {0};
    if (load_list (&self.users, "user_authority", config->user_authority, credentials, error) ||
        load_list (&self.workers, "client_authority", config->client_authority, credentials,
                   error)) {
        client_authorities_free (&self);
        return -1;
    }
    *ret_self = self;
    return 0;
}

void client_authorities_free (client_authorities_t *self)
{
    if (self->users)
        gnutls_x509_trust_list_deinit (self->users, 1);
    if (self->workers)
        gnutls_x509_trust_list_deinit (self->workers, 1);
    *self = (client_authorities_t){0};
}

/*  ---- a certificate ----------------------------------------------------------------- */

typedef struct {
    gnutls_x509_crt_t items[CHAIN_MAX];
    unsigned count;
} chain_t;

static bool read_chain (chain_t *self, const gnutls_datum_t *sent, unsigned count)
{
    for (unsigned i = 0; i < count && i < CHAIN_MAX; i++) {
        if (gnutls_x509_crt_init (&self->items[i]) < 0)
            return false;
        self->count++;
        if (gnutls_x509_crt_import (self->items[i], &sent[i], GNUTLS_X509_FMT_DER) < 0)
            return false;
    }
    return true;
}

/*  Returns the reasons against the chain (gnutls_certificate_status_t); 0: it is valid. */
static unsigned verify (gnutls_x509_trust_list_t list, chain_t *chain)
{
    char usage[] = GNUTLS_KP_TLS_WWW_CLIENT;
    gnutls_typed_vdata_st purpose = {GNUTLS_DT_KEY_PURPOSE_OID, (unsigned char *)usage, 0};
    unsigned status = 0;
    if (!list)
        return GNUTLS_CERT_INVALID | GNUTLS_CERT_SIGNER_NOT_FOUND;
    int rc = gnutls_x509_trust_list_verify_crt2 (list, chain->items, chain->count, &purpose, 1, 0,
                                                 &status, NULL);
    return rc < 0 ? GNUTLS_CERT_INVALID : status;
}

static bool has_subject (gnutls_x509_trust_list_t list, gnutls_x509_crt_t certificate)
{
    gnutls_datum_t subject = {0};
    gnutls_x509_crt_t found = NULL;
    if (gnutls_x509_crt_get_raw_dn (certificate, &subject) < 0)
        return true;
    int rc = gnutls_x509_trust_list_get_issuer_by_dn (list, &subject, &found, 0);
    gnutls_free (subject.data);
    if (rc >= 0)
        gnutls_x509_crt_deinit (found);
    return rc != GNUTLS_E_REQUESTED_DATA_NOT_AVAILABLE;
}

/*  The authority of users may have signed that of workers, so a user's chain must not need it. */
static unsigned verify_user (const client_authorities_t *authorities, chain_t *chain)
{
    unsigned status = verify (authorities->users, chain);
    if (status || !authorities->workers)
        return status;
    chain_t rest = {{chain->items[0]}, 1};
    for (unsigned i = 1; i < chain->count; i++)
        if (!has_subject (authorities->workers, chain->items[i]))
            rest.items[rest.count++] = chain->items[i];
    return rest.count == chain->count ? 0 : verify (authorities->users, &rest);
}

static int refuse (unsigned status, gnutls_x509_crt_t certificate, nexus_error_t *error)
{
    static const struct {
        unsigned status;
        const char *text;
    } reasons[] = {
        {GNUTLS_CERT_SIGNER_NOT_FOUND,
         "its issuer is neither in api.user_authority nor in api.client_authority of this master; "
         "if an intermediate authority has signed it, append that to the certificate's file"},
        {GNUTLS_CERT_REVOKED, "its authority has revoked it; ask for a new one"},
        {GNUTLS_CERT_EXPIRED, "it or its authority has expired; ask for a new one"},
        {GNUTLS_CERT_NOT_ACTIVATED, "it is not valid yet; check the clocks"},
        {GNUTLS_CERT_PURPOSE_MISMATCH,
         "its purpose is not client authentication (extendedKeyUsage=clientAuth)"},
        {GNUTLS_CERT_INSECURE_ALGORITHM, "its signature uses an insecure algorithm"},
        {~0U, "its signature or its chain is not valid"}};
    char end[48] = "";
    struct tm day;
    time_t end_s = gnutls_x509_crt_get_expiration_time (certificate);
    size_t i = 0;
    while (!(status & reasons[i].status))
        i++;
    if (reasons[i].status == GNUTLS_CERT_EXPIRED && gmtime_r (&end_s, &day))
        (void)strftime (end, sizeof (end), " (its end: %F %R UTC)", &day);
    return nexus_error_set (error, NEXUS_DENIED, "the client certificate is not accepted: %s%s",
                            reasons[i].text, end);
}

static void add_name (api_certificate_t *self, const char *name, size_t size)
{
    if (size && self->name_count < API_CERTIFICATE_NAMES_MAX && strlen (name) == size &&
        record_text_valid (name, size))
        snprintf (self->names[self->name_count++], sizeof (self->names[0]), "%s", name);
}

/*  A name that does not fit is left out, because its beginning could be another user's name. */
static void read_names (gnutls_x509_crt_t certificate, api_certificate_t *found)
{
    char name[sizeof (found->names[0])] = "";
    size_t size = sizeof (name);
    if (gnutls_x509_crt_get_dn_by_oid (certificate, GNUTLS_OID_X520_COMMON_NAME, 0, 0, name,
                                       &size) >= 0)
        add_name (found, name, size);
    int type = 0;
    for (unsigned i = 0; type >= 0 || type == GNUTLS_E_SHORT_MEMORY_BUFFER; i++) {
        size = sizeof (name) - 1;
        memset (name, 0, sizeof (name));
        type = gnutls_x509_crt_get_subject_alt_name (certificate, i, name, &size, NULL);
        if (type == GNUTLS_SAN_RFC822NAME)
            add_name (found, name, size);
    }
}

static int check_chain (const client_authorities_t *authorities, chain_t *chain,
                        api_certificate_t *ret_certificate, nexus_error_t *error)
{
    unsigned user = verify_user (authorities, chain);
    unsigned worker = verify (authorities->workers, chain);
    /*  If both files have the authority, a revocation in one of them counts. */
    if ((user | worker) & GNUTLS_CERT_REVOKED)
        return refuse (GNUTLS_CERT_REVOKED, chain->items[0], error);
    if (user && worker)
        return refuse (user & GNUTLS_CERT_SIGNER_NOT_FOUND ? worker : user, chain->items[0], error);
    *ret_certificate = (api_certificate_t){.of_user = !user, .of_worker = !worker};
    read_names (chain->items[0], ret_certificate);
    return 1;
}

int client_certificate_check (const client_authorities_t *authorities, gnutls_session_t tls,
                              api_certificate_t *ret_certificate, nexus_error_t *error)
{
    chain_t chain = {.count = 0};
    unsigned count = 0;
    const gnutls_datum_t *sent = gnutls_certificate_get_peers (tls, &count);
    if (!sent || !count)
        return 0;
    int rc = read_chain (&chain, sent, count)
                 ? check_chain (authorities, &chain, ret_certificate, error)
                 : nexus_error_set (error, NEXUS_DENIED,
                                    "the client certificate is not accepted: it cannot be read");
    for (unsigned i = 0; i < chain.count; i++)
        gnutls_x509_crt_deinit (chain.items[i]);
    return rc;
}
