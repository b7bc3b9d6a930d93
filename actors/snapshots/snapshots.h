/*  snapshots - the actor that makes, sends and fetches snapshots of the ledger

    - It makes a snapshot when enough was applied since the last one (entries, or bytes of the Raft
      log), and reports it to the election (snapshot_stored). Then it compacts the Raft log up to
      the snapshot, except for a window of entries: with them a follower catches up without a
      snapshot.
    - It answers snapshot_read of other masters with one chunk each, at most bytes_per_second in
      all, so that heartbeats and entries on the same connection are not delayed. It keeps a
      snapshot that is being read, and does not compact the log beyond it while there is space.
    - It fetches the leader's snapshot when the election asks for it (snapshot_fetch), four chunks
      ahead. After a lost chunk, a lost connection or a restart it continues where it stopped. If
      the leader has another snapshot, it starts again. It checks the complete snapshot, makes it
      the durable one, and reports it to the election.

    Receives: snapshot_read (from masters and local actors), snapshot_fetch, snapshot_make.

    snapshot_store_t accesses the files. In production its functions block, so the actor has its own
    thread. In the simulator they do not block, and a snapshot is durable after a delay.
*/
#pragma once

#include "actors/protocol/messages/snapshot.h"
#include "runtime/behaviour.h"

/*  Identifies a snapshot. Two snapshots with the same hash have the same bytes. */
typedef struct {
    uint64_t index; /* 0: no snapshot */
    uint64_t term;
    uint64_t size;
    record_key_t hash;
} snapshot_info_t;

/*  The positions of this master's ledger and Raft log. */
typedef struct {
    uint64_t applied;   /* the ledger's index */
    uint64_t log_first; /* first entry in the log */
    uint64_t log_last;
    uint64_t log_bytes; /* size of the log */
} snapshot_position_t;

/*  Stores snapshots. Functions return -1 with an error that names the file, and change nothing
    then, unless their comment says otherwise. A delay is the time until the result is durable: 0 if
    the function has waited for it. Calls come from one thread. */
typedef struct {
    void *self;
    void (*position) (void *self, snapshot_position_t *ret_position);
    /*  Returns the durable snapshot; index 0: there is none. */
    void (*current) (void *self, snapshot_info_t *ret_copy);
    /*  Makes a snapshot of the ledger, which becomes the durable one. */
    int (*make) (void *self, snapshot_info_t *ret_copy, int64_t *ret_delay_ns,
                 nexus_error_t *error);
    /*  Reads bytes of the durable snapshot, or of an earlier one that is still kept. Returns their
        number. NEXUS_NOT_FOUND: the snapshot no longer exists. */
    int64_t (*read) (void *self, const snapshot_info_t *copy, uint64_t offset, void *data,
                     size_t size, nexus_error_t *error);
    /*  Returns the snapshot that is being fetched (index 0: none), and how many of its first bytes
        are stored. Both survive a restart. */
    void (*part) (void *self, snapshot_info_t *ret_copy, uint64_t *ret_have);
    /*  Starts to fetch a snapshot, and deletes the stored bytes of another one. */
    int (*part_begin) (void *self, const snapshot_info_t *copy, nexus_error_t *error);
    /*  Appends the next bytes. offset is the number of bytes that are stored. */
    int (*part_write) (void *self, uint64_t offset, const void *data, size_t size,
                       nexus_error_t *error);
    /*  Checks the complete snapshot, and makes it the durable one unless that covers as much
        already. Returns -1 and deletes the snapshot if it is damaged. */
    int (*part_finish) (void *self, int64_t *ret_delay_ns, nexus_error_t *error);
    void (*part_drop) (void *self);
} snapshot_store_t;

typedef struct {
    snapshot_store_t store;
    const char *log_actor;     /* actor that receives log_compact; NULL: "raft_log" */
    uint64_t entries;          /* make a snapshot after this many entries; 0: 100,000 */
    uint64_t log_bytes;        /* make one above this size of the log; 0: 1 GiB */
    uint64_t window;           /* entries before a snapshot that stay; 0: entries / 10 */
    uint64_t bytes_per_second; /* limit for sending, in total; 0: 32 MiB */
    int64_t poll_ms;           /* time between two checks; 0: 1,000 */
    int64_t pause_ms;          /* minimum time between two snapshots, unless the log is too large */
} snapshots_args_t;

extern const behaviour_t snapshots_behaviour; /* "snapshots" */
