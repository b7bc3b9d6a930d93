/*  audit - the operations that read and check the audit */
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/tables/audit_tree.h"

#include <inttypes.h>
#include <string.h>

enum {
    READ_MAX = 20000, /* entries that one call looks at */
    PASS_MS = 5000
};

typedef struct {
    call_t *call;
    uint64_t newest, read;
    bool failed;
} audit_reading_t;

static bool matches (const audit_query_t *query, const audit_entry_t *entry)
{
    const char *const pairs[][2] = {{query->user, entry->user},
                                    {query->address, entry->address},
                                    {query->operation, entry->operation},
                                    {query->target, entry->target},
                                    {query->result, entry->result}};
    for (size_t i = 0; i < sizeof (pairs) / sizeof (pairs[0]); i++)
        if (*pairs[i][0] && strcmp (pairs[i][0], pairs[i][1]) != 0)
            return false;
    return true;
}

/*  Adds the entry to the answer if it matches. Returns false if the reading ends. */
static bool read_entry (audit_reading_t *self, uint64_t number)
{
    call_t *call = self->call;
    audit_list_t *list = call->output;
    audit_entry_t *entry = &list->entries.items[list->entries.count];
    int found = ledger_get (call->txn, LEDGER_AUDIT, ledger_key_audit (number), &call->arena, entry,
                            &call->error);
    self->failed = found < 0;
    if (found <= 0 || ++self->read > READ_MAX)
        return false;
    list->entries.count += matches (call->input, entry);
    return true;
}

static void read_forward (audit_reading_t *self, uint64_t from)
{
    const audit_query_t *query = self->call->input;
    audit_list_t *list = self->call->output;
    list->next = from - 1;
    while (list->next < self->newest && list->entries.count < query->limit &&
           read_entry (self, list->next + 1))
        list->next++;
}

static void read_backward (audit_reading_t *self, size_t count)
{
    audit_list_t *list = self->call->output;
    audit_entry_t *items = list->entries.items;
    list->next = self->newest;
    for (uint64_t i = self->newest; i && list->entries.count < count && read_entry (self, i);)
        i--;
    for (size_t i = 0, j = list->entries.count; i + 1 < j; i++) {
        audit_entry_t entry = items[i];
        items[i] = items[--j];
        items[j] = entry;
    }
}

static int show_passed (call_t *call)
{
    const api_answer_t *answer = call_reply (call, api_answer);
    if (!answer)
        return call_reply_failed (call);
    if (answer->code)
        return nexus_error_set (&call->error, (nexus_code_t)answer->code, "%s", answer->text);
    return record_decode (&audit_list_record, answer->output.data, answer->output.size,
                          &call->arena, call->output, &call->error);
}

/*  Asks another master to read what it has stored. */
static int pass_on (call_t *call, const char *name)
{
    const master_states_t *masters = call->masters;
    audit_query_t query = *(const audit_query_t *)call->input;
    size_t i = 0;
    while (i < masters->count && strcmp (masters->items[i].master.name, name) != 0)
        i++;
    if (i == masters->count)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "there is no master \"%.63s\"",
                                name);
    buffer_t input = {0};
    query.master = "";
    query.wait_ms = 0;
    record_encode (&audit_query_record, &query, &input);
    api_call_t passed = *call->request;
    passed.input = (record_bytes_t){input.data, input.size};
    passed.stale = true;
    address_t to = address_remote (&masters->items[i].master.key, "gateway", 0);
    int rc = call_ask (call, &to, &api_call_record, &passed, PASS_MS, show_passed);
    buffer_free (&input);
    return rc;
}

static int show_audit (call_t *call)
{
    const audit_query_t *query = call->input;
    audit_list_t *list = call->output;
    merkle_t tree;
    if (audit_read_tree (call->txn, &tree, &call->error))
        return -1;
    uint64_t oldest = audit_oldest (tree.size);
    if (query->tail < 0 && query->after && query->after + 1 < oldest)
        return nexus_error_set (&call->error, NEXUS_REMOVED,
                                "the entries after %" PRIu64 " are not kept any more; the oldest "
                                "one is %" PRIu64 ": begin with after=%" PRIu64,
                                query->after, oldest, oldest - 1);
    size_t room = query->tail < 0 ? query->limit : (size_t)query->tail;
    list->entries.items = arena_alloc (&call->arena, (room + 1) * sizeof (audit_entry_t));
    if (!list->entries.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                "the audit entries do not fit into memory");
    audit_reading_t reading = {.call = call, .newest = tree.size};
    if (query->tail < 0)
        read_forward (&reading, query->after ? query->after + 1 : oldest);
    else
        read_backward (&reading, room);
    return reading.failed ? -1 : 0;
}

int api_read_audit (call_t *call)
{
    const audit_query_t *query = call->input;
    address_t ledger = address_local ("ledger", 0);
    if (*query->master && strcmp (query->master, call->master) != 0)
        return pass_on (call, query->master);
    if (!query->wait_ms || query->tail >= 0 || audit_newest (call->txn) > query->after)
        return show_audit (call);
    return call_ask (call, &ledger, &job_wait_record,
                     &(job_wait_t){.job_id = "", .index = query->after, .audit = true},
                     (int64_t)query->wait_ms, show_audit);
}
