/*  token_file - the file with the tokens of the first administrators

    The file contains a hash of each bearer token, not the token itself:

        # hash (BLAKE2b-256 of the token, hex)   name   role
        5f70bf18a08660...                        alice  admin
        0e5751c026e543...                        grafana viewer

    The roles are those of API_ROLES. Default: admin. Empty lines and lines that begin with # are
    ignored.

    The file is read again when it changes, so tokens can be added and removed without a restart. If
    the file is missing or invalid, all tokens are rejected. For I/O actors only, because it reads a
    file.
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "runtime/error.h"

typedef struct token_file token_file_t;

enum { TOKEN_FILE_MAX = 1024 };

/*  Appends a line to the file. Creates the file with mode 0600 if it does not exist. */
int token_file_add (const char *path, const char *token, const char *name, api_role_t role,
                    nexus_error_t *error);

token_file_t *token_file_new (const char *path);
void token_file_destroy (token_file_t **self_p);

/*  Reads the file if it has changed. Returns -1 with the reason if the file is missing or
    invalid, once for each change. */
int token_file_refresh (token_file_t *self, nexus_error_t *error);

/*  Returns the role of the token, or API_NO_ROLE if the file does not list it. Compares the
    hashes in constant time. The name is valid until the next refresh. */
api_role_t token_file_find (const token_file_t *self, const char *token, const char **ret_name);
api_role_t token_file_find_hash (const token_file_t *self, record_key_t hash, const char **ret_name);
