/*  problem - an error as the body of an HTTP response (RFC 9457) */
#include "actors/gateway/http/problem.h"

const char *problem_title (int status)
{
    static const struct {
        int status;
        const char *title;
    } titles[] = {
        {101, "Switching Protocols"},
        {200, "OK"},
        {201, "Created"},
        {202, "Accepted"},
        {204, "No Content"},
        {206, "Partial Content"},
        {301, "Moved Permanently"},
        {302, "Found"},
        {303, "See Other"},
        {304, "Not Modified"},
        {307, "Temporary Redirect"},
        {308, "Permanent Redirect"},
        {400, "Bad Request"},
        {401, "Unauthorized"},
        {403, "Forbidden"},
        {404, "Not Found"},
        {405, "Method Not Allowed"},
        {409, "Conflict"},
        {413, "Content Too Large"},
        {415, "Unsupported Media Type"},
        {416, "Range Not Satisfiable"},
        {422, "Unprocessable Content"},
        {429, "Too Many Requests"},
        {500, "Internal Server Error"},
        {502, "Bad Gateway"},
        {503, "Service Unavailable"},
        {504, "Gateway Timeout"},
        {507, "Insufficient Storage"},
    };
    for (size_t i = 0; i < sizeof (titles) / sizeof (titles[0]); i++)
        if (titles[i].status == status)
            return titles[i].title;
    return "Error";
}

char *problem_json (int status, const char *code, const char *detail, const record_faults_t *faults)
{
    problem_fault_t items[64];
    problem_t value = {.type = "about:blank",
                       .title = problem_title (status),
                       .status = (uint64_t)status,
                       .detail = detail,
                       .code = code};
    value.errors.items = items;
    for (size_t i = 0; faults && i < faults->count; i++) {
        const record_fault_t *fault = &faults->items[i];
        items[value.errors.count++] =
            (problem_fault_t){fault->path, (uint64_t)fault->line, fault->message};
    }
    json_t *json = record_to_json (&problem_record, &value, 0);
    char *text = json ? json_dumps (json, JSON_COMPACT) : NULL;
    json_decref (json);
    return text;
}
