/*  plugin - plugins: their keys, their messages, and what the API shows of them

    A plugin is one or more processes that serve endpoints of their own below PLUGIN_PATHS. Each
    process has a key (ROLE_PLUGIN) and connects to every master. There it registers its operations
    with the actor "plugins", which passes the requests of HTTPS clients on. Ids: 180-189.
*/
#pragma once

#include "actors/protocol/messages/api.h"

/*  The paths of all plugins begin with this. */
#define PLUGIN_PATHS "/api/v1/custom/"

enum {
    PLUGIN_KEYS_MAX = 64,         /* of all plugins */
    PLUGIN_CALLS_MAX = 64,        /* open calls of a process on a master */
    PLUGIN_ANSWER_MS = 30000,     /* for a process to answer */
    PLUGIN_DOCUMENT_MAX = 262144, /* the description of its operations */
    PLUGIN_NAME_MAX = 40
};

/* clang-format off */

/*  ---- keys ------------------------------------------------------------------- */

/*  A row of the ledger. */
#define PLUGIN_KEY(F) \
    F (KEY, key, _, .doc = "Public key of a process.") \
    F (STRING, name, _, .max = 40, .doc = "The plugin that it belongs to.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "When it was added.")
RECORD_DECLARE (plugin_key, PLUGIN_KEY)

/*  The file that `nexus plugin add` writes. Its mode is 0600. */
#define PLUGIN_FILE(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .max = 40, .doc = "The plugin's name.") \
    F (KEY, public_key, _, .flags = RECORD_REQUIRED, .doc = "Key of its process.") \
    F (KEY, secret_key, _, .flags = RECORD_REQUIRED | RECORD_SECRET, .doc = "The secret half.") \
    F (RECORDS, masters, peer_config, .max = 32, .doc = "The masters, when the file was written. The process learns later ones from them.")
RECORD_DECLARE (plugin_file, PLUGIN_FILE)

/*  ---- messages ------------------------------------------------------------------ */

/*  Asks a process to register its operations. "plugins" on each master sends it to "plugin" when
    the process has connected. */
#define PLUGIN_ASK(F) F (BOOL, now, _, .def = "true", .doc = "Not used.")
RECORD_DECLARE (plugin_ask, PLUGIN_ASK)

/*  Registers the operations of a process, instead of those that it had registered before. A request
    to "plugins" on a master. The reply is done. */
#define PLUGIN_REGISTER(F) \
    F (BYTES, document, _, .max = 262144, .doc = "An OpenAPI document (JSON) with the operations. Empty: the process stops, and must get no more calls.")
RECORD_DECLARE (plugin_register, PLUGIN_REGISTER)

/*  An HTTP request. "http" sends it to "plugins", and "plugins" sends it to "plugin" in a process.
    The reply is a plugin_answer. */
#define PLUGIN_CALL(F) \
    F (STRING, method, _, .min = 1, .max = 16, .doc = "GET, POST ...") \
    F (STRING, path, _, .min = 1, .max = 4096, .doc = "The path, decoded.") \
    F (MAP, query, _, .max = 32, .doc = "Parameters of the query, decoded.") \
    F (MAP, headers, _, .max = 64, .doc = "Headers, with names in lower case; none that identifies the caller.") \
    F (BYTES, body, _, .max = 1048576, .doc = "The body.") \
    F (STRING, user, _, .max = 63, .doc = "Name of the caller.") \
    F (ENUM, role, api_role, .doc = "What the caller may do.") \
    F (STRING, operation, _, .max = 63, .doc = "operationId of the operation, as it was registered.") \
    F (STRING, address, _, .max = 63, .doc = "Address of the caller.")
RECORD_DECLARE (plugin_call, PLUGIN_CALL)

#define PLUGIN_ANSWER(F) \
    F (UINT, status, _, .def = "200", .min = 200, .max = 599, .doc = "The HTTP status.") \
    F (MAP, headers, _, .max = 32, .doc = "Headers.") \
    F (BYTES, body, _, .max = 1048576, .doc = "The body.") \
    F (STRING, problem, _, .max = 1000, .doc = "What was wrong. If it is not empty, the master makes the body (RFC 9457).")
RECORD_DECLARE (plugin_answer, PLUGIN_ANSWER)

/*  ---- messages within a master ------------------------------------------------------ */

/*  Asks "plugins" for the operations of all plugins. The reply is a plugin_document. */
#define PLUGIN_DOCUMENT_GET(F) F (BOOL, now, _, .def = "true", .doc = "Not used.")
RECORD_DECLARE (plugin_document_get, PLUGIN_DOCUMENT_GET)
#define PLUGIN_DOCUMENT(F) \
    F (BYTES, document, _, .max = 67108864, .doc = "JSON: the members paths and schemas of an OpenAPI document.")
RECORD_DECLARE (plugin_document, PLUGIN_DOCUMENT)

/*  Asks "plugins" which processes there are. The reply is a plugin_list. */
#define PLUGIN_LIST_GET(F) F (BOOL, now, _, .def = "true", .doc = "Not used.")
RECORD_DECLARE (plugin_list_get, PLUGIN_LIST_GET)

/*  ---- the API ------------------------------------------------------------------------- */

#define PLUGIN_PROCESS(F) \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 40, .doc = "The plugin.") \
    F (BOOL, connected, _, .flags = RECORD_COLUMN, .doc = "The answering master passes calls on to this process.") \
    F (UINT, operations, _, .flags = RECORD_COLUMN, .doc = "Operations that it has registered there.") \
    F (UINT, calls, _, .flags = RECORD_COLUMN, .doc = "Calls that it works on there.") \
    F (KEY, key, _, .doc = "Public key of the process.") \
    F (STRING, problem, _, .max = 500, .doc = "Why this master has refused its operations; empty: it has not.")
RECORD_DECLARE (plugin_process, PLUGIN_PROCESS)
#define PLUGIN_LIST(F) F (RECORDS, plugins, plugin_process, .max = 64, .doc = "The processes of all plugins, by name.")
RECORD_DECLARE (plugin_list, PLUGIN_LIST)

#define PLUGIN_REQUEST(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .min = 1, .max = 40, .doc = "The plugin: lower-case letters, digits and -.") \
    F (KEY, key, _, .flags = RECORD_REQUIRED, .doc = "Public key of the process.")
RECORD_DECLARE (plugin_request, PLUGIN_REQUEST)
#define PLUGIN_ADMISSION(F) \
    F (STRING, name, _, .max = 40, .doc = "The plugin.") \
    F (KEY, key, _, .doc = "Public key of the process.") \
    F (RECORDS, masters, peer_config, .max = 32, .doc = "The masters that it connects to.")
RECORD_DECLARE (plugin_admission, PLUGIN_ADMISSION)

#define PLUGIN_REMOVAL(F) \
    F (STRING, name, _, .max = 511, .doc = "The plugin.") \
    F (KEY, key, _, .doc = "Remove only this key. Not set: all keys of the plugin.")
RECORD_DECLARE (plugin_removal, PLUGIN_REMOVAL)

/* clang-format on */

/*  Returns whether the name has 1 to PLUGIN_NAME_MAX lower-case letters, digits and "-", and begins
    with a letter. */
bool plugin_name_check (const char *name);

/*  Returns the name of the error for an HTTP status of 400 or more: "not_found". */
const char *plugin_error_name (uint64_t status);
