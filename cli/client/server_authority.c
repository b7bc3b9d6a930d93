/*  server_authority - finds out which authority has signed the certificate of a master */
#include "cli/client/server_authority.h"

#include "cli/client/files.h"
#include "cli/client/name_addresses.h"
#include "cli/client/proxy.h"

#include <ctype.h>
#include <curl/curl.h>
#include <gnutls/x509.h>
#include <sodium.h>
#include <string.h>
#include <strings.h>

enum { CONNECT_MS = 10000, CONNECT_FIRST_MS = 1000 /* to one of several addresses */ };

static const char begin[] = "-----BEGIN CERTIFICATE-----";

int server_authority_fingerprint (const char *pem, char ret_fingerprint[FINGERPRINT_SIZE + 1],
                                  nexus_error_t *error)
{
    const char *last = NULL;
    for (const char *at = pem; (at = strstr (at, begin)); at++)
        last = at;
    gnutls_datum_t text = {(unsigned char *)(uintptr_t)last, last ? (unsigned)strlen (last) : 0};
    gnutls_x509_crt_t certificate = NULL;
    unsigned char id[32];
    size_t size = sizeof (id);
    bool read = last && gnutls_x509_crt_init (&certificate) >= 0 &&
                gnutls_x509_crt_import (certificate, &text, GNUTLS_X509_FMT_PEM) >= 0 &&
                gnutls_x509_crt_get_key_id (certificate, GNUTLS_KEYID_USE_SHA256, id, &size) >= 0;
    if (certificate)
        gnutls_x509_crt_deinit (certificate);
    if (!read)
        return nexus_error_set (error, NEXUS_INVALID, "this is no certificate in PEM form");
    sodium_bin2hex (ret_fingerprint, FINGERPRINT_SIZE + 1, id, sizeof (id));
    return 0;
}

/*  Appends the PEM text of the last certificate that the server has sent. */
static void copy_last (CURL *curl, buffer_t *pem)
{
    struct curl_certinfo *chain = NULL;
    if (curl_easy_getinfo (curl, CURLINFO_CERTINFO, &chain) || !chain || chain->num_of_certs < 1)
        return;
    const struct curl_slist *line = chain->certinfo[chain->num_of_certs - 1];
    for (; line; line = line->next)
        if (strncmp (line->data, "Cert:", 5) == 0)
            buffer_append (pem, line->data + 5, strlen (line->data + 5) + 1);
}

/*  access: NULL accepts any certificate. */
static int fetch_from (const char *url, const name_address_t *address, long timeout_ms,
                       const cluster_access_t *access, buffer_t *pem, nexus_error_t *error)
{
    char reason[CURL_ERROR_SIZE] = "";
    CURL *curl = curl_easy_init ();
    if (!curl)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "cannot initialize libcurl");
    curl_easy_setopt (curl, CURLOPT_URL, url);
    curl_easy_setopt (curl, CURLOPT_CONNECT_ONLY, 1L);
    curl_easy_setopt (curl, CURLOPT_CERTINFO, 1L);
    curl_easy_setopt (curl, CURLOPT_SSL_VERIFYPEER, 0L);
    curl_easy_setopt (curl, CURLOPT_SSL_VERIFYHOST, 0L);
    curl_easy_setopt (curl, CURLOPT_CONNECTTIMEOUT_MS, timeout_ms);
    if (access)
        cluster_access_trust (access, curl);
    curl_easy_setopt (curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt (curl, CURLOPT_ERRORBUFFER, reason);
    proxy_route_t route;
    proxy_prepare (curl, url, &route);
    struct curl_slist *connect_to = name_address_use (address, curl);
    CURLcode code = curl_easy_perform (curl);
    const char *why = *reason ? reason : curl_easy_strerror (code);
    bool explained = code && proxy_explain (curl, url, &route, code, why, error);
    if (!code)
        copy_last (curl, pem);
    curl_easy_cleanup (curl);
    curl_slist_free_all (connect_to);
    if (explained)
        return -1;
    if (code)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "cannot connect to %s: %s%s", url, why,
                                code == CURLE_SSL_CONNECT_ERROR ? HINT_API_PORT : "");
    return pem->size ? 0
                     : nexus_error_set (error, NEXUS_INVALID, "%s has sent no certificate", url);
}

/*  With several addresses, a quick round over them comes first. */
static int fetch (const char *url, const cluster_access_t *access, buffer_t *pem,
                  char ret_fingerprint[FINGERPRINT_SIZE + 1], nexus_error_t *error)
{
    name_address_t addresses[NAME_ADDRESSES_MAX];
    size_t count = name_addresses_find (url, addresses), quick = count > 1 ? count : 0;
    for (size_t i = 0; i < quick + count; i++)
        if (!fetch_from (url, &addresses[i % count], i < quick ? CONNECT_FIRST_MS : CONNECT_MS,
                         access, pem, error))
            return server_authority_fingerprint ((const char *)pem->data, ret_fingerprint, error);
    return -1;
}

int server_authority_fetch (const char *url, buffer_t *pem,
                            char ret_fingerprint[FINGERPRINT_SIZE + 1], nexus_error_t *error)
{
    return fetch (url, NULL, pem, ret_fingerprint, error);
}

int server_authority_verified (const char *url, const cluster_access_t *access,
                               char ret_fingerprint[FINGERPRINT_SIZE + 1], nexus_error_t *error)
{
    buffer_t pem = {0};
    int rc = fetch (url, access, &pem, ret_fingerprint, error);
    buffer_free (&pem);
    return rc;
}

int server_authority_stored (const cluster_access_t *access,
                             char ret_fingerprint[FINGERPRINT_SIZE + 1], nexus_error_t *error)
{
    buffer_t pem = {0};
    if (!*access->authority)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the access to this cluster uses the system's authorities");
    int rc = file_read (access->authority, 1 << 20, &pem, error);
    buffer_append (&pem, "", 1);
    if (rc == 0)
        rc = server_authority_fingerprint ((const char *)pem.data, ret_fingerprint, error);
    buffer_free (&pem);
    return rc;
}

static const char *skip_prefix (const char *given)
{
    return given + (strncasecmp (given, "sha256:", 7) == 0 ? 7 : 0);
}

bool fingerprint_valid (const char *given)
{
    size_t digits = 0;
    for (given = skip_prefix (given); isxdigit ((unsigned char)*given) || *given == ':'; given++)
        digits += *given != ':';
    return !*given && digits == FINGERPRINT_SIZE;
}

bool fingerprint_matches (const char *given, const char *fingerprint)
{
    given = skip_prefix (given);
    for (; *given; given++)
        if (*given != ':' && tolower ((unsigned char)*given) != *fingerprint++)
            return false;
    return !*fingerprint;
}
