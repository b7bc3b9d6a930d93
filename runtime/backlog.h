/*  backlog - counts the memory of the messages from one source that wait for their actors

    A message counts from backlog_add until its actor takes it from the mailbox, or until it is freed.
    A message that an actor retains does not count: the actor may need the next one to finish it.

    A backlog lives as long as its owner or a message holds it. Any thread may call these functions.
*/
#pragma once

#include "runtime/message.h"

backlog_t *backlog_new (void);
/*  Releases the owner's reference. Accepts NULL. */
void backlog_release (backlog_t **self_p);

/*  Returns the sum of message_t.size. */
size_t backlog_bytes (const backlog_t *self);
/*  Counts a message that is not sent yet. Its size must not change afterwards. */
void backlog_add (backlog_t *self, message_t *message);
/*  Stops counting a message. Does nothing if it is in no backlog. */
void backlog_remove (message_t *message);
