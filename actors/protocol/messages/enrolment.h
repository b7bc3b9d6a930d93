/*  enrolment - the signed list of masters for a worker that joins over HTTPS

    Such a worker has a join token and the address of a master, but no certificate to check that
    master with. So the cluster's root key signs the answer, and the worker compares the root with
    the one in its token. An attacker between the two can neither change the answer nor repeat an
    older one, because the signature also covers a random number that the worker has sent. The
    request has no secret in it: it names the token's public key.
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "transport/identity.h"

/*  Fills in root and signature. The signature is in storage. */
void enrolment_sign (enrolment_t *self, const enrol_request_t *request, const cluster_root_t *root,
                     uint8_t storage[64]);
/*  Returns -1 with NEXUS_DENIED if self->root has not signed exactly this answer to this
    request. */
int enrolment_verify (const enrolment_t *self, const enrol_request_t *request,
                      nexus_error_t *error);
