/*  worker_commands - the commands that workers may propose

    A worker may only write keys of workers in the key-value store (ledger_is_workers_key). Its
    command goes into the Raft log together with the worker's key, and each ledger checks it against
    what this worker may change.
*/
#pragma once

#include "actors/protocol/messages/command.h"
#include "runtime/message.h"

/*  Returns whether the sender of a propose may propose this command. Masters and local actors may
    propose all. */
bool worker_may_propose (const message_t *message);

/*  Returns a copy of a worker's propose, with the command in a worker_command. */
message_t *worker_command_wrap (const message_t *message);

/*  Returns whether a propose contains a worker's command. *ret_worker gets the worker's key. */
bool worker_command_sender (const propose_t *propose, record_key_t *ret_worker);
