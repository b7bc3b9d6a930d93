/*  websocket_test - frames and keys, with the examples of RFC 6455 */
#include "transport/connect/websocket.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#define BYTES(text) (text), sizeof (text) - 1

static void test_keys (void **state)
{
    (void)state;
    char accept[WEBSOCKET_ACCEPT_SIZE];
    assert_true (websocket_accept ("dGhlIHNhbXBsZSBub25jZQ==", accept));
    assert_string_equal (accept, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    assert_false (websocket_accept ("", accept));
    assert_false (websocket_accept ("c2hvcnQ=", accept));
    assert_false (websocket_accept ("dGhlIHNhbXBsZSBub25jZQ==x", accept));
}

static void test_encoding (void **state)
{
    (void)state;
    static const uint8_t mask[] = {0x37, 0xfa, 0x21, 0x3d}, zeros[256];
    uint8_t out[300];
    assert_int_equal (websocket_encode (WEBSOCKET_PONG, (const uint8_t *)"Hello", 5, mask, out),
                      11);
    assert_memory_equal (out, "\x8a\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58", 11);
    assert_int_equal (websocket_encode (WEBSOCKET_BINARY, zeros, 256, NULL, out), 260);
    assert_memory_equal (out, "\x82\x7e\x01\x00", 4);
}

/*  The result is the same however the bytes are cut. */
static void test_decoding (void **state)
{
    (void)state;
    /* clang-format off */
    static const struct {
        bool from_client;
        const char *bytes;
        size_t size;
        const char *content, *ping;
        unsigned closed;
    } table[] = {
        {true,  BYTES ("\x82\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58"),       "Hello", NULL, 0},
        {false, BYTES ("\x02\x03Hel" "\x89\x01x" "\x89\x02hi" "\x80\x02lo"),  "Hello", "hi", 0},
        {false, BYTES ("\x82\x00" "\x8a\x01x" "\x82\x7e\x00\x02hi"),          "hi",    NULL, 0},
        {false, BYTES ("\x82\x7f\x7f\xff\xff\xff\xff\xff\xff\xffhi"),         "hi",    NULL, 0},
        {false, BYTES ("\x82\x02hi" "\x88\x02\x03\xe9" "\x82\x01x"),          "hi",    NULL, 1000},
        {false, BYTES ("\x88\x00"),                                           "",      NULL, 1000},
        {false, BYTES ("\x81\x02hi"),                                         "",      NULL, 1003},
        {true,  BYTES ("\x82\x02hi"),                     /* no mask */       "",      NULL, 1002},
        {false, BYTES ("\x82\x82\0\0\0\0hi"),             /* a mask */        "",      NULL, 1002},
        {false, BYTES ("\xc2\x02hi"),                     /* an extension */  "",      NULL, 1002},
        {false, BYTES ("\x83\x02hi"),                     /* opcode 3 */      "",      NULL, 1002},
        {false, BYTES ("\x80\x02hi"),                     /* no start */      "",      NULL, 1002},
        {false, BYTES ("\x02\x01h" "\x82\x01i"),          /* two starts */    "h",     NULL, 1002},
        {false, BYTES ("\x09\x00"),                       /* half a ping */   "",      NULL, 1002},
        {false, BYTES ("\x89\x7e\x01\x00"),               /* a long ping */   "",      NULL, 1002},
        {false, BYTES ("\x88\x01x"),                      /* half a status */ "",      NULL, 1002},
        {false, BYTES ("\x82\x7f\x80\0\0\0\0\0\0\0"),     /* 2^63 bytes */    "",      NULL, 1002},
    };
    /* clang-format on */
    for (size_t i = 0; i < sizeof table / sizeof table[0]; i++)
        for (size_t piece = 1; piece <= table[i].size; piece++) {
            websocket_decoder_t decoder = {.from_client = table[i].from_client};
            char content[64] = "";
            size_t decoded = 0;
            for (size_t at = 0; at < table[i].size; at += piece) {
                size_t size = piece < table[i].size - at ? piece : table[i].size - at;
                memcpy (content + decoded, table[i].bytes + at, size);
                decoded += websocket_decode (&decoder, (uint8_t *)content + decoded, size);
            }
            content[decoded] = 0;
            assert_string_equal (content, table[i].content);
            assert_int_equal (decoder.closed, table[i].closed);
            assert_int_equal (decoder.pinged, table[i].ping != NULL);
            if (table[i].ping)
                assert_memory_equal (decoder.ping, table[i].ping, decoder.ping_size);
        }
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_keys),
                                       cmocka_unit_test (test_encoding),
                                       cmocka_unit_test (test_decoding)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
