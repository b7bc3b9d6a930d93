/*  base - the last parameters that the ranks have in common

    The array belongs to the program. It is the only copy in the rank: results change it in place,
    and a shard that has lost a chunk gets it from there. A merge pushes base - sent, where sent is
    the program's copy of its model. Pure: no I/O, no clock.
*/
#pragma once

#include "actors/protocol/messages/data.h"

/*  What the shard has said about the hash of a chunk. */
typedef struct {
    bool is_omitted;   /* the next merge needs none */
    uint64_t hash;     /* 0: not said */
    uint32_t checksum; /* of the values that had this hash */
} base_hash_t;

/*  All zero at first. */
typedef struct {
    const float *data;  /* NULL: there is none, or the program has taken it back */
    bool is_read;       /* all chunks have their versions */
    uint64_t *versions; /* by chunk */
    base_hash_t *hashes; /* by chunk */
    uint64_t chunks, chunk_elements;
    uint64_t sequence; /* merges of this process */
    /*  Of the rounds that have made the even and the odd versions. Their texts are the owner's. */
    round_terms_t terms[2];
} base_t;

/*  Uses another array, or the same one anew. No chunk has a version yet. */
void base_begin (base_t *self, const float *data, const round_terms_t *terms, uint64_t chunk_bytes);
/*  Notes that a round with these terms has given a chunk this version. */
void base_set_version (base_t *self, uint64_t chunk, uint64_t version, const round_terms_t *terms);
/*  Notes what a result says about the hash of a chunk. The base must have that result already. */
void base_set_hash (base_t *self, uint64_t chunk, const chunk_result_t *result);
/*  Returns whether the base has one of these bytes. */
bool base_overlaps (const base_t *self, const void *data, size_t size);
/*  Ends the use of the array. */
void base_release (base_t *self);
void base_free (base_t *self);

/*  Writes what the base has of the push's chunk: base_version and hash. */
void base_describe (const base_t *self, chunk_push_t *push);
/*  Returns the push that offers a chunk to a shard. The base must be read. */
chunk_push_t base_describe_offer (const base_t *self, uint64_t chunk);
/*  Returns a copy of the chunk that a push has described; NULL if the base has changed since. */
payload_t *base_load_offer (const base_t *self, const chunk_push_t *push);

/*  ---- the arithmetic of a merge, on count elements -------------------------------------------- */

/*  Returns whether weight * (base - sent) has no NaN, no infinity, and no number that could become
    infinite in a sum or a codec. */
bool base_is_finite (const float *base, const float *sent, float weight, size_t count);
/*  Writes weight * (base - sent). */
void base_subtract (const float *base, const float *sent, float weight, size_t count, float *out);
/*  Encodes weight * (base - sent) as codec_encode does, for a weight above 0. Then changes sent so
    that this difference is what the shard decodes: the error stays in the program's model. */
size_t base_encode (const float *base, float *sent, float weight, size_t count, data_codec_t codec,
                    uint64_t seed, void *out);
/*  Adds so many encoded changes to the base, one after the other. payload may be NULL. Returns -1 if
    they are not valid. */
int base_add_changes (float *base, size_t count, data_codec_t codec, const payload_t *payload,
                      size_t changes);
