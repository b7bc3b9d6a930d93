/*  authority_file_test - a master's certificate and a client's file through rotations of the root */
#include "actors/gateway/tls/tls_authority.h"
#include "actors/gateway/tls/tls_identity.h"
#include "cli/client/authority_file.h"
#include "cli/client/files.h"
#include "cli/client/server_authority.h"
#include "tests/unit/temp_dir.h"

#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>

enum { ROOTS = 3 };

typedef struct {
    char dir[64], client[100];
    cluster_root_t root[ROOTS];
    roots_t *roots;
    api_config_t config;
    tls_identity_t master;
} fixture_t;

static fixture_t fixture;

static void start_master (void)
{
    tls_identity_args_t args = {&fixture.config, fixture.dir, NULL, fixture.roots};
    assert_int_equal (tls_identity_load (&fixture.master, &args, NULL), 0);
}

/*  Gives the client what the operation getAuthorities answers. */
static void download (void)
{
    const cluster_root_t *trusted[ROOTS_TRUSTED_MAX];
    buffer_t pem = {0};
    size_t count = roots_trusted (fixture.roots, trusted);
    assert_int_equal (tls_authority_write_all (trusted, count, &pem, NULL), 0);
    buffer_append (&pem, "", 1);
    assert_int_equal (authority_file_update (fixture.client, (const char *)pem.data, NULL), 0);
    buffer_free (&pem);
}

static int setup (void **state)
{
    (void)state;
    fixture = (fixture_t){.config = {.bind = "127.0.0.1"}};
    temp_dir_new (fixture.dir);
    (void)snprintf (fixture.client, sizeof (fixture.client), "%s/authority.pem", fixture.dir);
    for (size_t i = 0; i < ROOTS; i++)
        cluster_root_generate (&fixture.root[i]);
    fixture.roots = roots_new (&fixture.root[0]);
    start_master ();
    download ();
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    tls_identity_free (&fixture.master);
    roots_destroy (&fixture.roots);
    temp_dir_remove (fixture.dir);
    return 0;
}

static void set_roots (size_t first, size_t last)
{
    record_key_t keys[ROOTS];
    for (size_t i = first; i <= last; i++) {
        roots_add (fixture.roots, &fixture.root[i]);
        keys[i - first] = fixture.root[i].public_key;
    }
    roots_trust (fixture.roots, keys, last - first + 1);
}

static void trust (size_t first, size_t last)
{
    set_roots (first, last);
    assert_true (tls_identity_is_behind (&fixture.master));
    assert_int_equal (tls_identity_refresh (&fixture.master, NULL), 0);
    assert_false (tls_identity_is_behind (&fixture.master));
}

static authorities_state_t compare (const char *path)
{
    return authority_file_compare (path, fixture.master.announced);
}

static void make_fingerprint (const cluster_root_t *root, char ret_hex[FINGERPRINT_SIZE + 1])
{
    tls_authority_t authority;
    unsigned char id[FINGERPRINT_SIZE / 2];
    size_t size = sizeof (id);
    assert_int_equal (tls_authority_init (&authority, root, NULL), 0);
    int rc = gnutls_x509_crt_get_key_id (authority.certificate, GNUTLS_KEYID_USE_SHA256, id, &size);
    assert_int_equal (rc, 0);
    tls_authority_free (&authority);
    sodium_bin2hex (ret_hex, FINGERPRINT_SIZE + 1, id, sizeof (id));
}

/*  nexus login takes the last certificate of the handshake, and nexus fingerprint that of a file. */
static void assert_signer (size_t index)
{
    char expected[FINGERPRINT_SIZE + 1], found[FINGERPRINT_SIZE + 1];
    gnutls_datum_t last = {0}, pem = {0};
    buffer_t file = {0};
    unsigned count = 0;
    make_fingerprint (&fixture.root[index], expected);
    while (!gnutls_certificate_get_crt_raw (fixture.master.credentials, 0, count, &last))
        count++;
    assert_int_equal (gnutls_pem_base64_encode2 ("CERTIFICATE", &last, &pem), 0);
    assert_int_equal (server_authority_fingerprint ((const char *)pem.data, found, NULL), 0);
    assert_string_equal (found, expected);
    assert_int_equal (tls_files_read (fixture.master.certificate_path, &file, NULL), 0);
    assert_int_equal (server_authority_fingerprint ((const char *)file.data, found, NULL), 0);
    assert_string_equal (found, expected);
    assert_int_equal (compare (fixture.master.certificate_path), AUTHORITIES_CURRENT);
    gnutls_free (pem.data);
    buffer_free (&file);
}

static bool has_same_key (const buffer_t *before)
{
    buffer_t now = {0};
    assert_int_equal (tls_files_read (fixture.master.key_path, &now, NULL), 0);
    bool same = strcmp ((const char *)now.data, (const char *)before->data) == 0;
    buffer_free (&now);
    return same;
}

static void test_two_rotations_and_a_retirement (void **state)
{
    (void)state;
    buffer_t key = {0};
    char behind[sizeof (fixture.master.announced)];
    assert_int_equal (tls_files_read (fixture.master.key_path, &key, NULL), 0);
    for (size_t newest = 1; newest < ROOTS; newest++) {
        memcpy (behind, fixture.master.announced, sizeof (behind));
        assert_int_equal (compare (fixture.client), AUTHORITIES_CURRENT);
        trust (0, newest);
        assert_signer (0);
        assert_int_equal (compare (fixture.client), AUTHORITIES_LACK_NEW);
        download ();
        assert_int_equal (authority_file_compare (fixture.client, behind), AUTHORITIES_CURRENT);
    }
    assert_true (has_same_key (&key));
    trust (2, 2);
    assert_signer (2);
    assert_false (has_same_key (&key));
    assert_int_equal (compare (fixture.client), AUTHORITIES_HAVE_RETIRED);
    download ();
    assert_int_equal (compare (fixture.client), AUTHORITIES_CURRENT);
    assert_int_equal (authority_file_compare (fixture.client, behind), AUTHORITIES_LACK_NEW);
    buffer_free (&key);
}

/*  The master has written a new key, and crashed before the certificate. */
static void test_crash_during_a_retirement (void **state)
{
    (void)state;
    buffer_t old = {0};
    assert_int_equal (tls_files_read (fixture.master.certificate_path, &old, NULL), 0);
    trust (1, 1);
    assert_int_equal (file_write (fixture.master.certificate_path, old.data, old.size, NULL), 0);
    tls_identity_free (&fixture.master);
    start_master ();
    assert_signer (1);
    buffer_free (&old);
}

/*  Clients keep the old authority as long as the master cannot replace its certificate. */
static void test_renewal_fails (void **state)
{
    (void)state;
    char obstacle[1300];
    (void)snprintf (obstacle, sizeof (obstacle), "%s.new", fixture.master.key_path);
    assert_int_equal (mkdir (obstacle, 0700), 0);
    set_roots (1, 1);
    assert_int_equal (tls_identity_refresh (&fixture.master, NULL), -1);
    assert_string_equal (fixture.master.announced, "");
}

static void test_other_certificates_and_the_mode_stay (void **state)
{
    (void)state;
    static const char other[] = "-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----";
    buffer_t file = {0};
    struct stat status;
    assert_int_equal (file_write (fixture.client, other, strlen (other), NULL), 0);
    assert_int_equal (chmod (fixture.client, 0640), 0);
    assert_int_equal (compare (fixture.client), AUTHORITIES_CURRENT);
    download ();
    assert_int_equal (tls_files_read (fixture.client, &file, NULL), 0);
    assert_memory_equal (file.data, other, strlen (other));
    assert_int_equal (stat (fixture.client, &status), 0);
    assert_int_equal (status.st_mode & 0777, 0640);
    assert_int_equal (authority_file_update (fixture.client, "<html>", NULL), -1);
    assert_int_equal (
        authority_file_update (fixture.master.key_path, (const char *)file.data, NULL), -1);
    buffer_free (&file);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)
    const struct CMUnitTest tests[] = {TEST (two_rotations_and_a_retirement),
                                       TEST (crash_during_a_retirement), TEST (renewal_fails),
                                       TEST (other_certificates_and_the_mode_stay)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
