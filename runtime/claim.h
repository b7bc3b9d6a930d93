/*  claim - which of several processes with one key may run

    A node is identified by the key on its disk. If the disk of a running node is copied (a cloned
    virtual machine, a restored snapshot) and the copy is started, two processes have one key. Other
    nodes can't know which one made a promise: a vote, an entry on disk, a task that it runs. So
    only one process may continue, and all nodes must choose the same one.

    Service numbers. A process sends nothing until its witnesses, the masters, have accepted it: all
    that it can reach, and at least half of all. Then it becomes active and takes a service number,
    which is higher than that of each earlier process with this key.

    Superseded processes. Each master stores on disk which process of each other master was active
    last. An earlier process lacks promises that were made since. This happens if it was suspended
    while a copy ran, or if it starts from an old snapshot of the disk. It is never accepted again.
    A process proves that it is not an earlier one with the marks in its own directory, so restarts
    are no problem. All this is for one Raft log: a master with a new log starts without a history.

    The links (transport/link/link_duplicates.c, link_service.c) and the simulator use these rules. They
    are pure functions.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/*  A process that was active, and its Raft log. */
typedef struct {
    uint64_t log; /* the incarnation of the log; 0: none, as for workers */
    uint64_t service;
    uint64_t incarnation;
} claim_mark_t;

/*  What a process reports about itself. */
typedef struct {
    uint64_t incarnation; /* claim_incarnation */
    uint64_t service;     /* its service number; 0: it is not active yet */
    uint64_t progress;    /* of its Raft log: claim_progress */
    claim_mark_t before;  /* the process that was active last with this directory */
} claim_t;

/*  Returns the last process whose promises are in the directory of a process: the process itself,
    if it is active. */
claim_mark_t claim_mark (const claim_t *claim);

/*  Returns whether a process lacks promises of the process that was active last. */
bool claim_is_superseded (const claim_t *claim, const claim_mark_t *last);

/*  Returns a number for a process that starts now. It is random and never 0. A process that starts
    a second later gets a higher one. */
uint64_t claim_incarnation (int64_t wall_ms, uint64_t random);

/*  Returns whether process a stays, if both run. The first rule that decides:
    1. the higher service number in claim_mark: that process has made the newer promises
    2. the process that is active
    3. the higher progress
    4. the lower incarnation: the older process */
bool claim_outranks (const claim_t *a, const claim_t *b);

typedef enum {
    CLAIM_ACCEPT,
    CLAIM_ASK,     /* ask the other process whether it is alive, and do not accept this one yet */
    CLAIM_REFUSE,  /* both are alive: the other one stays */
    CLAIM_REPLACE, /* both are alive: this one stays, and the other one is rejected */
} claim_verdict_t;

/*  Decides about a process that sends a hello. holder is another process with the same key that is
    connected, or NULL. answered: it has shown that it is alive since it was asked. */
claim_verdict_t claim_judge (const claim_t *holder, bool answered, const claim_t *newcomer);

/*  Returns a number that orders Raft logs as elections do: by the term of the last entry, then by
    its index. */
uint64_t claim_progress (uint64_t term, uint64_t index);

/*  The answer of a witness. */
typedef enum {
    WITNESS_SILENT,      /* none yet */
    WITNESS_UNREACHABLE, /* there is no connection */
    WITNESS_DOUBTS, /* another process has this key, and the witness asks whether it is alive */
    WITNESS_ACCEPTS
} witness_t;

typedef struct {
    int64_t began_ns; /* when the process started to wait */
    int64_t half_ns;  /* when half of the witnesses had accepted it; 0: not yet */
} claim_wait_t;

/*  Returns whether a process may become active. It always waits for a witness that doubts. It waits
    for a silent one for a second, and three times as long as half of the witnesses took. */
bool claim_may_serve (claim_wait_t *wait, const uint8_t *witnesses, size_t count, int64_t now_ns);
