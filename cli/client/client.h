/*  client - sends requests to the masters' HTTPS API

    A request goes to the master that answered last. If that master is unreachable or cannot answer
    now (502, 503, 504), the request goes to the others, until one answers or the time is up
    (--patience). A write has an Idempotency-Key, so it is applied once even if it is sent twice.

    When the cluster's root rotates, the client updates the authority of a stored login
    (authority_file.h).
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "cli/client/cluster_access.h"
#include "runtime/buffer.h"

#include <stdarg.h>
#include <stdatomic.h>

typedef struct client client_t;
struct name_address;

enum { CLIENT_DECODED_MAX = 256 << 20 }; /* bytes of the arena for a decoded response */

typedef struct {
    const char *path;
    const char *method; /* NULL: GET, or POST if there is a body */
    const void *body;   /* NULL: none */
    size_t body_size;
    const char *body_type; /* NULL: application/json */
    const char *if_match;  /* NULL: no condition */
    bool takes_part;       /* a body that breaks off counts as far as it has come */
} client_request_t;

/*  A response. Release it with client_response_free. */
typedef struct {
    long status;
    buffer_t body;        /* ends with a NUL that is not counted */
    uint64_t next_offset; /* X-Nexus-Next-Offset */
    bool end;             /* X-Nexus-End: true */
    uint64_t version;     /* ETag of an entry of the key-value store */
    char *next;           /* X-Nexus-Next; NULL: none */
    bool more;            /* X-Nexus-More: true */
    uint64_t size;        /* X-Nexus-Size */
    char *missing;        /* X-Nexus-Missing; NULL: none */
} client_response_t;

/*  Creates a client for the cluster of DIR/client.yaml. */
client_t *client_new_for_dir (const char *dir, nexus_error_t *error);
/*  Creates a client for any cluster. The texts that *cluster points to must outlive it. */
client_t *client_new_for (const cluster_access_t *cluster, nexus_error_t *error);
/*  Creates a client for the files of jobs, with the cluster of another one. It keeps trying for a
    minute, or as --patience says, also while all masters refuse connections. A request fails soon
    after *cancelled becomes true; cancelled may be NULL. */
client_t *client_new_patient (const client_t *other, const atomic_bool *cancelled,
                              nexus_error_t *error);
/*  Exchanges the open connections of two clients of one cluster. That saves a handshake if they take
    turns. */
void client_swap_connections (client_t *self, client_t *other);
void client_destroy (client_t **self_p);

/*  Sends a request. Returns -1 with NEXUS_UNAVAILABLE if no master answered, or with the
    master's error text if the status is not 2xx. *response is then empty. */
int client_send (client_t *self, const client_request_t *request, client_response_t *response,
                 nexus_error_t *error);
void client_response_free (client_response_t *response);

/*  Downloads the certificates of the cluster's authorities, in PEM form. */
int client_get_authorities (client_t *self, client_response_t *response, nexus_error_t *error);

/*  Returns the cluster that the client was made for. */
const cluster_access_t *client_cluster (const client_t *self);

/*  Returns the endpoint of the master that has answered last. */
const char *client_last_master (const client_t *self, struct name_address *ret_address);

/*  Returns the details of the last error that a master sent; valid until the next request. */
const problem_t *client_problem (const client_t *self);

/*  Returns the time of the quickest request so far, without connecting; 0 before the first one. */
int64_t client_round_trip_ms (const client_t *self);

/*  Sets how long a master may work on a request. The time for the network is added. Default: 0. */
void client_set_wait (client_t *self, int64_t wait_ms);
/*  Sets whether a response may come from one master's own state, which can be outdated
    (--stale). */
void client_set_stale (client_t *self, bool stale);
/*  Sets how long to try until a master answers (--patience). */
void client_set_patience (client_t *self, int64_t patience_ms);
/*  Makes the client keep trying also while all masters refuse connections. */
void client_insist (client_t *self);

/*  Decodes the JSON of a response as this record. The memory of value is in the arena. */
int client_read (const client_t *self, const client_response_t *response, const record_t *record,
                 arena_t *arena, void *value, nexus_error_t *error);

/*  Sends a GET (body NULL) or a POST with a JSON body, and decodes the response as client_read
    does. */
int client_fetch (client_t *self, const char *path, const char *body, const record_t *record,
                  arena_t *arena, void *value, nexus_error_t *error);

/*  Sends a record as the JSON body of a POST. The response's body is ignored. */
int client_post (client_t *self, const char *path, const record_t *record, const void *value,
                 nexus_error_t *error);

/*  Returns the path with each {} replaced by the next text, escaped; valid until the next call. */
const char *client_path (client_t *self, const char *path, ...);
const char *client_vpath (client_t *self, const char *path, va_list texts);
