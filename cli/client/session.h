/*  session - the client's connection into a rank (actors/protocol/messages/session.h) */
#pragma once

#include "actors/protocol/messages/session.h"
#include "cli/client/client.h"
#include "transport/session/channel_io.h"

typedef struct session session_t;

/*  Asks for a ticket, and connects. kind is exec_request_record or forward_request_record. */
session_t *session_new (client_t *client, const char *job_id, const record_t *kind,
                        const void *request, nexus_error_t *error);
void session_destroy (session_t **self_p);

const session_ticket_t *session_ticket (const session_t *self);
wire_t session_wire (session_t *self);
/*  Asks the masters why the connection may have ended. */
void session_explain_end (session_t *self, client_t *client, const char *job_id,
                          nexus_error_t *error);
