/*  pack - sends files of a working directory to the masters, for the task_files actor

        pack.c          talks to the masters
        pack_files.c    chooses the files of a checkpoint, and remembers what was copied
        pack_outputs.c  chooses the outputs, and which of them stay on this worker
        outgoing.h      cuts the files into chunks
        kept_files.h    serves the outputs that stay
*/
#pragma once

#include "actors/chunks/window.h"
#include "actors/chunks/worker/progress.h"
#include "actors/chunks/worker/outgoing.h"
#include "actors/chunks/worker/task_memory.h"
#include "transport/link.h"

typedef struct task_files task_files_t;

typedef enum {
    PACK_WAITING,   /* its files are not chosen yet */
    PACK_MEASURING, /* asks the masters how much room they have */
    PACK_SENDING,
    PACK_RECORDING
} pack_stage_t;

/*  A request to a master. */
typedef struct {
    uint64_t correlation;
    const record_t *kind;
    record_key_t master;
    int64_t asked_ns;
    size_t first, end; /* the pieces that it is about */
} question_t;

typedef struct {
    message_t *request;
    const bundle_pack_t *order; /* its body */
    arena_t arena;              /* of the files and the result */
    const char *name;           /* JOB.RANK */
    bundle_packed_t result;
    int64_t taken_ns;

    /*  What travels. */
    bundle_entries_t entries;
    outgoing_t outgoing;
    bool changed; /* there is something to record */
    bool listed;  /* the list is among the chunks, and the result is complete */
    /*  Of a checkpoint. */
    const char *memory_path;
    task_memory_t memory; /* as it will be when it is recorded */
    bool ended;           /* the bundle says that the rank has ended */
    bool empty;           /* it only tells that this rank may save checkpoints */
    int64_t saved_ms;     /* when it was written */
    bool has_group_file;  /* a new one of group_files.h */
    int64_t group_ns;     /* for how long its chunks were on their way */
    int64_t stored_ns;    /* when the last one was stored */
    /*  Of outputs. */
    const char *why_kept;
    bool all_kept;          /* the masters have no room even for a list */
    bool admitted;          /* the masters had room for the files that are not kept */
    bool flushed;           /* the files are on disk */
    ARRAY (uint64_t) rooms; /* that masters have told of, the largest first */
    size_t rooms_asked;

    /*  How far it is. */
    pack_stage_t stage;
    record_key_t master; /* that gets the chunks */
    ARRAY (question_t) open;
    size_t found; /* the masters were asked for the pieces before this one */
    size_t next;  /* the pieces before this one are sent, or need not be */
    window_t window;
    progress_t progress;
    int64_t turn_ns;   /* since when it is the first of the queue */
    int64_t found_ns;  /* when the masters were asked for the first piece */
    int64_t next_ns;   /* the bandwidth for checkpoints allows no chunk before */
    int64_t answer_ms; /* how long the last answer took */
    unsigned failures; /* since the last success */
    unsigned refusals; /* of chunks, since one was stored */
    size_t choice;     /* which master is tried */
    uint64_t pause;    /* timer before it tries again; 0: none */
    uint64_t wake;     /* timer for the next step of reading, or for the bandwidth; 0: none */
} pack_t;

/*  ---- pack_files.c and pack_outputs.c ------------------------------------------------------- */

/*  Fill pack->entries, open pack->outgoing, and set pack->changed. */
int pack_choose_checkpoint (task_files_t *self, pack_t *pack, int64_t now_ms, nexus_error_t *error);
int pack_choose_outputs (task_files_t *self, pack_t *pack, nexus_error_t *error);

/*  Add the list to the chunks when all files are read, and complete pack->result. */
int pack_list_checkpoint (pack_t *pack, int64_t now_ms, nexus_error_t *error);
int pack_list_outputs (task_files_t *self, pack_t *pack, int64_t now_ms, nexus_error_t *error);

/*  Remembers how a copy of checkpoints has ended; error is NULL if it is recorded. */
void pack_remember (pack_t *pack, int64_t now_ms, const nexus_error_t *error);

/*  Returns how many bytes the outputs take on the masters at most, with their list. */
uint64_t pack_count_need (const pack_t *pack);
/*  Lets the largest outputs stay on this worker, so that the others need no more than room. */
void pack_keep_excess (pack_t *pack, uint64_t room);
/*  Lets more outputs stay, because the masters have refused a chunk of a file, or with NULL the list.
    Returns false if all stay already. */
bool pack_keep_refused (pack_t *pack, const source_t *refused, const char *why);

/*  ---- pack.c -------------------------------------------------------------------------------- */

void pack_take (task_files_t *self, context_t *ctx, const message_t *message);
/*  Returns false if the reply is not for pack.c. */
bool pack_take_reply (task_files_t *self, context_t *ctx, const message_t *reply);
/*  Ends the copies of a rank's checkpoints that are in progress. */
void pack_cancel_copies (task_files_t *self, context_t *ctx, const char *job_id, uint64_t rank);
/*  Notes that the connection to a master has changed. Requests to it are sent again. */
void pack_take_peer (task_files_t *self, context_t *ctx, const peer_event_t *event);
void pack_timer (task_files_t *self, context_t *ctx);
void pack_pace (task_files_t *self, context_t *ctx);
/*  Reports the progress. Call it every second. */
void pack_poll (task_files_t *self, context_t *ctx);
void pack_stop (task_files_t *self, context_t *ctx);
