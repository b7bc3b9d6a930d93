/*  client_identity - the client certificate with which a user or a worker proves who it is */
#include "cli/client/client_identity.h"

#include "cli/client/files.h"
#include "cli/client/prompt.h"
#include "runtime/utf8.h"

#include <curl/curl.h>
#include <gnutls/gnutls.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PEM_MAX = 1 << 20, DER_SEQUENCE = 0x30 };

static bool join (char path[PATH_MAX], const char *dir, const char *name)
{
    bool relative = name && *name && *name != '/';
    return snprintf (path, PATH_MAX, "%s%s%s", relative ? dir : "", relative ? "/" : "",
                     name ? name : "") < PATH_MAX;
}

int client_identity_set (client_identity_t *self, const char *dir, const char *certificate,
                         const char *key, nexus_error_t *error)
{
    char here[PATH_MAX];
    if (!dir)
        dir = getcwd (here, sizeof (here)) ? here : ".";
    *self = (client_identity_t){.opened = false};
    if (!join (self->certificate, dir, certificate) || !join (self->key, dir, key))
        return nexus_error_set (error, NEXUS_INVALID, "the path of the certificate is too long");
    if (*self->key && !*self->certificate)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the key %s has no certificate: name that too", self->key);
    return 0;
}

static const char *key_path (const client_identity_t *self)
{
    return *self->key ? self->key : self->certificate;
}

static bool has (const buffer_t *file, const char *text)
{
    return file->size && memmem (file->data, file->size, text, strlen (text));
}

/*  label: how the PEM block ends its first line. */
static int read_pem (const char *path, const char *label, const char *what, buffer_t *file,
                     nexus_error_t *error)
{
    if (file_read (path, PEM_MAX, file, error))
        return -1;
    if (has (file, label))
        return 0;
    const char *advice = "";
    if (file->size && file->data[0] == DER_SEQUENCE)
        advice = "; convert PKCS #12 with openssl pkcs12 -in FILE -out NEW.pem, and DER with "
                 "openssl x509 or openssl pkey -inform der -in FILE -out NEW.pem";
    else if (utf8_find_bad_line (file->data, file->size))
        advice = "; " UTF8_EXPECTED;
    else if (has (file, "CERTIFICATE REQUEST-----"))
        advice = ", only a request: your authority must sign it first";
    else if (has (file, "CERTIFICATE-----"))
        advice = ", only a certificate: name the file of the key too";
    else if (has (file, "PRIVATE KEY-----"))
        advice = ", only a key: are the two files swapped?";
    return nexus_error_set (error, NEXUS_INVALID, "%s has no %s in PEM form%s", path, what, advice);
}

static int read_password (client_identity_t *self, nexus_error_t *error)
{
    const char *given = getenv ("NEXUS_KEY_PASSWORD");
    buffer_t typed = {0};
    if (given && *given) {
        snprintf (self->password, sizeof (self->password), "%s", given);
        return 0;
    }
    if (!isatty (STDIN_FILENO))
        return nexus_error_set (error, NEXUS_INVALID,
                                "the key in %s is encrypted: set NEXUS_KEY_PASSWORD",
                                key_path (self));
    int rc = prompt_hidden ("Password of the certificate's key: ", &typed, error);
    buffer_append (&typed, "", 1);
    const char *line = (const char *)typed.data;
    snprintf (self->password, sizeof (self->password), "%.*s", (int)strcspn (line, "\r\n"), line);
    explicit_bzero (typed.data, typed.size);
    buffer_free (&typed);
    return rc;
}

static int check_pair (const client_identity_t *self, const buffer_t *certificate,
                       const buffer_t *key, nexus_error_t *error)
{
    gnutls_certificate_credentials_t credentials = NULL;
    gnutls_datum_t texts[] = {{certificate->data, (unsigned)certificate->size},
                              {key->data, (unsigned)key->size}};
    int rc = gnutls_certificate_allocate_credentials (&credentials);
    if (rc >= 0) {
        rc = gnutls_certificate_set_x509_key_mem2 (credentials, &texts[0], &texts[1],
                                                   GNUTLS_X509_FMT_PEM,
                                                   *self->password ? self->password : NULL, 0);
        gnutls_certificate_free_credentials (credentials);
    }
    if (rc >= 0)
        return 0;
    if (rc == GNUTLS_E_CERTIFICATE_KEY_MISMATCH)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the key in %s does not belong to the first certificate in %s",
                                key_path (self), self->certificate);
    if (rc == GNUTLS_E_DECRYPTION_FAILED)
        return nexus_error_set (error, NEXUS_INVALID, "the password of the key in %s is wrong",
                                key_path (self));
    return nexus_error_set (
        error, NEXUS_INVALID,
        "the certificate in %s or the key in %s is damaged; copy them again: %s", self->certificate,
        key_path (self), gnutls_strerror (rc));
}

int client_identity_open (client_identity_t *self, nexus_error_t *error)
{
    buffer_t certificate = {0}, key = {0};
    if (!*self->certificate || self->opened)
        return 0;
    self->opened =
        !read_pem (self->certificate, "CERTIFICATE-----", "certificate", &certificate, error) &&
        !read_pem (key_path (self), "PRIVATE KEY-----", "private key", &key, error) &&
        !((has (&key, "BEGIN ENCRYPTED") || has (&key, "4,ENCRYPTED")) &&
          read_password (self, error)) &&
        !check_pair (self, &certificate, &key, error);
    if (key.data)
        explicit_bzero (key.data, key.size);
    if (certificate.data)
        explicit_bzero (certificate.data, certificate.size);
    buffer_free (&key);
    buffer_free (&certificate);
    return self->opened ? 0 : -1;
}

void client_identity_use (const client_identity_t *self, void *curl)
{
    if (!*self->certificate)
        return;
    curl_easy_setopt (curl, CURLOPT_SSLCERT, self->certificate);
    curl_easy_setopt (curl, CURLOPT_SSLKEY, key_path (self));
    if (*self->password)
        curl_easy_setopt (curl, CURLOPT_KEYPASSWD, self->password);
}
