#include "actors/election/worker_commands.h"

#include "actors/protocol/tables/ledger.h"

#include <assert.h>

enum { WORKER_COMMAND_MAX = 65536 + 512 }; /* a kv_put */

/*  Returns whether the command's key can belong to a worker. The ledger checks which worker owns
    it. */
static bool has_workers_key (const record_bytes_t *command, unsigned kind)
{
    union {
        kv_put_t put;
        kv_delete_t delete;
    } value;
    char memory[64];
    arena_t arena;
    arena_init (&arena, 0, memory, sizeof memory);
    bool put = kind == kv_put_record.id;
    int rc = record_decode_in_place (put ? &kv_put_record : &kv_delete_record, command->data + 2,
                                     command->size - 2, &arena, &value, NULL);
    bool may = rc == 0 && ledger_is_workers_key (put ? value.put.key : value.delete.key);
    arena_reset (&arena);
    return may;
}

bool worker_may_propose (const message_t *message)
{
    const propose_t *propose = message->body;
    if (message->role == ROLE_LOCAL || message->role == ROLE_MASTER)
        return true;
    unsigned kind = (unsigned)propose->command.data[0] << 8 | propose->command.data[1];
    bool numbered = propose->client && propose->client >> 63 == 0;
    return message->role == ROLE_WORKER && numbered &&
           propose->command.size <= WORKER_COMMAND_MAX &&
           (kind == kv_put_record.id || kind == kv_delete_record.id) &&
           has_workers_key (&propose->command, kind);
}

message_t *worker_command_wrap (const message_t *message)
{
    propose_t propose = *(const propose_t *)message->body;
    buffer_t bytes = {0};
    buffer_reserve (&bytes, propose.command.size + 64);
    command_encode (&worker_command_record,
                    &(worker_command_t){message->from.node, propose.command}, &bytes);
    assert (!bytes.failed);
    propose.command = (record_bytes_t){bytes.data, bytes.size};
    message_t *named = message_new (&propose_record, &propose, NULL, &message->to, &message->from);
    buffer_free (&bytes);
    named->role = message->role;
    named->flags = message->flags;
    named->correlation = message->correlation;
    named->deadline_ns = message->deadline_ns;
    named->trace = message->trace;
    return named;
}

bool worker_command_sender (const propose_t *propose, record_key_t *ret_worker)
{
    const uint8_t *command = propose->command.data;
    char memory[128];
    arena_t arena;
    worker_command_t named;
    if ((command[0] << 8 | command[1]) != worker_command_record.id)
        return false;
    arena_init (&arena, sizeof memory, memory, sizeof memory);
    int rc = record_decode_in_place (&worker_command_record, command + 2, propose->command.size - 2,
                                     &arena, &named, NULL);
    if (rc == 0)
        *ret_worker = named.worker;
    arena_reset (&arena);
    return rc == 0;
}
