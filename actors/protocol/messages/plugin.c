/*  plugin - defines the records of plugins */
#include "actors/protocol/messages/plugin.h"

/* clang-format off */
#define RECORD_SELF plugin_key_t
RECORD_DEFINE (plugin_key, 0, 0, "A key of a plugin.", PLUGIN_KEY)
#undef RECORD_SELF
#define RECORD_SELF plugin_file_t
RECORD_DEFINE (plugin_file, 0, 0, "The key file of a plugin.", PLUGIN_FILE)
#undef RECORD_SELF
#define RECORD_SELF plugin_ask_t
RECORD_DEFINE (plugin_ask, 180, 0, "Asks a plugin for its operations.", PLUGIN_ASK)
#undef RECORD_SELF
#define RECORD_SELF plugin_register_t
RECORD_DEFINE (plugin_register, 181, 0, "The operations of a plugin.", PLUGIN_REGISTER)
#undef RECORD_SELF
#define RECORD_SELF plugin_call_t
RECORD_DEFINE (plugin_call, 182, 0, "An HTTP request for a plugin.", PLUGIN_CALL)
#undef RECORD_SELF
#define RECORD_SELF plugin_answer_t
RECORD_DEFINE (plugin_answer, 183, 0, "The answer of a plugin to an HTTP request.", PLUGIN_ANSWER)
#undef RECORD_SELF
#define RECORD_SELF plugin_document_get_t
RECORD_DEFINE (plugin_document_get, 184, 0, "Asks for the operations of all plugins.", PLUGIN_DOCUMENT_GET)
#undef RECORD_SELF
#define RECORD_SELF plugin_document_t
RECORD_DEFINE (plugin_document, 185, 0, "The operations of all plugins.", PLUGIN_DOCUMENT)
#undef RECORD_SELF
#define RECORD_SELF plugin_list_get_t
RECORD_DEFINE (plugin_list_get, 186, 0, "Asks for the processes of all plugins.", PLUGIN_LIST_GET)
#undef RECORD_SELF
#define RECORD_SELF plugin_process_t
RECORD_DEFINE (plugin_process, 0, 0, "A process of a plugin.", PLUGIN_PROCESS)
#undef RECORD_SELF
#define RECORD_SELF plugin_list_t
RECORD_DEFINE (plugin_list, 187, 0, "The processes of all plugins.", PLUGIN_LIST)
#undef RECORD_SELF
#define RECORD_SELF plugin_request_t
RECORD_DEFINE (plugin_request, 0, 0, "A new key of a plugin.", PLUGIN_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF plugin_admission_t
RECORD_DEFINE (plugin_admission, 0, 0, "What a process of a plugin needs to connect.", PLUGIN_ADMISSION)
#undef RECORD_SELF
#define RECORD_SELF plugin_removal_t
RECORD_DEFINE (plugin_removal, 0, 0, "Which keys of a plugin to remove.", PLUGIN_REMOVAL)
#undef RECORD_SELF
/* clang-format on */

bool plugin_name_check (const char *name)
{
    size_t size = strspn (name, "abcdefghijklmnopqrstuvwxyz0123456789-");
    return size && size <= PLUGIN_NAME_MAX && !name[size] && *name >= 'a';
}

const char *plugin_error_name (uint64_t status)
{
    for (int code = NEXUS_OK + 1; code < NEXUS_CODES; code++)
        if (nexus_code_http ((nexus_code_t)code) == (int)status)
            return nexus_code_name ((nexus_code_t)code);
    return nexus_code_name (status < 500 ? NEXUS_INVALID : NEXUS_UNAVAILABLE);
}
