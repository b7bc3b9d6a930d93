/*  enrolment - the signed list of masters for a worker that joins over HTTPS */
#include "actors/protocol/messages/enrolment.h"

#define PURPOSE "nexus enrolment 1"

/*  Texts end with their zero byte, so two different lists never have the same bytes. */
static void append_text (buffer_t *out, const char *text)
{
    buffer_append (out, text ? text : "", text ? strlen (text) + 1 : 1);
}

static buffer_t signed_bytes (const enrolment_t *self, const enrol_request_t *request)
{
    buffer_t out = {0};
    buffer_append (&out, request->key.bytes, sizeof (request->key.bytes));
    buffer_append (&out, request->nonce.bytes, sizeof (request->nonce.bytes));
    append_text (&out, self->site);
    for (size_t i = 0; i < self->masters.count; i++) {
        const peer_config_t *master = &self->masters.items[i];
        buffer_append (&out, master->key.bytes, sizeof (master->key.bytes));
        append_text (&out, master->name);
        append_text (&out, master->endpoint);
        append_text (&out, master->api);
    }
    return out;
}

void enrolment_sign (enrolment_t *self, const enrol_request_t *request, const cluster_root_t *root,
                     uint8_t storage[64])
{
    buffer_t bytes = signed_bytes (self, request);
    cluster_root_sign (root, PURPOSE, &bytes, storage);
    self->root = root->public_key;
    self->signature = (record_bytes_t){storage, 64};
    buffer_free (&bytes);
}

int enrolment_verify (const enrolment_t *self, const enrol_request_t *request, nexus_error_t *error)
{
    buffer_t bytes = signed_bytes (self, request);
    bool good = cluster_root_signed (&self->root, PURPOSE, &bytes, &self->signature);
    buffer_free (&bytes);
    return good ? 0
                : nexus_error_set (error, NEXUS_DENIED,
                                   "the list of masters is not signed by the cluster's root key: "
                                   "it may have been changed on its way");
}
