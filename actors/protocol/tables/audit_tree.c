/*  audit_tree - reads the hash tree of the audit from the ledger, and proves its growth */
#include "actors/protocol/tables/audit_tree.h"

#include "actors/protocol/tables/ledger.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

uint64_t audit_newest (tables_txn_t *txn)
{
    slice_t found;
    return tables_get (txn, LEDGER_META, (slice_t){LEDGER_AUDIT_TREE, strlen (LEDGER_AUDIT_TREE)},
                       &found) &&
                   found.size >= 8
               ? ledger_read_number ((slice_t){found.data, 8})
               : 0;
}

int audit_read_tree (tables_txn_t *txn, merkle_t *ret_tree, nexus_error_t *error)
{
    slice_t found;
    *ret_tree = (merkle_t){.size = 0};
    if (!tables_get (txn, LEDGER_META, (slice_t){LEDGER_AUDIT_TREE, strlen (LEDGER_AUDIT_TREE)},
                     &found))
        return 0;
    uint64_t size = found.size >= 8 ? ledger_read_number ((slice_t){found.data, 8}) : 0;
    size_t peaks = (size_t)__builtin_popcountll (size) * sizeof (record_key_t);
    if (!size || found.size != 8 + peaks)
        return nexus_error_set (error, NEXUS_CORRUPT, "ledger table meta, %s: its size is wrong",
                                LEDGER_AUDIT_TREE);
    ret_tree->size = size;
    memcpy (ret_tree->peaks, (const uint8_t *)found.data + 8, peaks);
    return 0;
}

/*  Computes the tree of some entries alone, and checks that the rows have the right numbers. */
static int read_block (tables_txn_t *txn, uint64_t first, uint64_t last, merkle_t *ret_block,
                       nexus_error_t *error)
{
    *ret_block = (merkle_t){.size = 0};
    for (uint64_t number = first; number <= last; number++) {
        char memory[2048];
        arena_t arena;
        audit_entry_t entry;
        arena_init (&arena, 0, memory, sizeof (memory));
        int found =
            ledger_get (txn, LEDGER_AUDIT, ledger_key_audit (number), &arena, &entry, error);
        if (found > 0) {
            record_key_t hash = audit_hash (&entry);
            merkle_add (ret_block, 0, &hash, NULL, NULL);
        }
        arena_reset (&arena);
        if (found <= 0)
            return found ? -1
                         : nexus_error_set (error, NEXUS_REMOVED,
                                            "the audit entry %" PRIu64 " is not kept any more",
                                            number);
    }
    return 0;
}

/*  Reads the hash of a complete subtree. Returns -1 if its entries are not kept any more
    (NEXUS_REMOVED), or are damaged. */
static int read_hash (tables_txn_t *txn, merkle_node_t node, record_key_t *ret_hash,
                      nexus_error_t *error)
{
    slice_t found;
    ledger_key_t key = ledger_key_audit_hash (node.level, node.number);
    if (node.level < AUDIT_LEVEL) {
        merkle_t block;
        uint64_t before = node.number << node.level;
        if (read_block (txn, before + 1, before + (UINT64_C (1) << node.level), &block, error))
            return -1;
        *ret_hash = block.peaks[0];
        return 0;
    }
    if (!tables_get (txn, LEDGER_AUDIT_HASHES, ledger_slice (&key), &found) ||
        found.size != sizeof (*ret_hash))
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "ledger table audit_hashes: the hash %" PRIu64
                                " of level %u is missing",
                                node.number, node.level);
    memcpy (ret_hash, found.data, sizeof (*ret_hash));
    return 0;
}

uint64_t audit_oldest (uint64_t size)
{
    return size > AUDIT_MAX ? size - AUDIT_MAX + 1 : 1;
}

/*  Reads the hashes that merkle_extend needs to continue a tree of `from` entries to `to`
    entries. */
static int read_proof (tables_txn_t *txn, uint64_t from, uint64_t to,
                       record_key_t hashes[MERKLE_COVER_MAX], size_t *ret_count,
                       nexus_error_t *error)
{
    merkle_node_t nodes[MERKLE_COVER_MAX];
    size_t count = merkle_cover (from, to, nodes);
    for (size_t i = 0; i < count; i++)
        if (read_hash (txn, nodes[i], &hashes[i], error))
            return -1;
    *ret_count = count;
    return 0;
}

int audit_prove (tables_txn_t *txn, uint64_t from, uint64_t to,
                 record_key_t hashes[MERKLE_COVER_MAX], audit_proof_t *ret_proof,
                 nexus_error_t *error)
{
    merkle_t tree, begin = {.size = 0};
    size_t count;
    nexus_error_t reason = {NEXUS_OK, ""};
    if (audit_read_tree (txn, &tree, error))
        return -1;
    if (to && to < tree.size) {
        if (read_proof (txn, 0, to, hashes, &count, error))
            return -1;
        merkle_extend (&begin, to, hashes, count);
        tree = begin;
    }
    if (from > tree.size)
        from = tree.size;
    int rc = read_proof (txn, from, tree.size, hashes, &count, &reason);
    if (rc && reason.code == NEXUS_REMOVED) {
        from &= ~((UINT64_C (1) << AUDIT_LEVEL) - 1);
        rc = read_proof (txn, from, tree.size, hashes, &count, &reason);
    }
    if (rc)
        return nexus_error_set (error, reason.code, "%s", reason.text);
    *ret_proof = (audit_proof_t){.known = from,
                                 .size = tree.size,
                                 .root = merkle_root (&tree),
                                 .hashes = {hashes[0].bytes, count * sizeof (record_key_t)},
                                 .restored = ledger_number (txn, LEDGER_AUDIT_RESTORED)};
    return 0;
}

bool audit_follow (merkle_t *tree, const audit_proof_t *proof)
{
    merkle_t next = *tree;
    record_key_t hashes[MERKLE_COVER_MAX];
    size_t count = proof->hashes.size / sizeof (record_key_t);
    if (next.size != proof->known && next.size >> AUDIT_LEVEL == proof->known >> AUDIT_LEVEL)
        merkle_truncate (&next, AUDIT_LEVEL);
    if (next.size != proof->known || count > MERKLE_COVER_MAX)
        return false;
    if (count)
        memcpy (hashes, proof->hashes.data, count * sizeof (record_key_t));
    if (!merkle_extend (&next, proof->size, hashes, count))
        return false;
    record_key_t root = merkle_root (&next);
    if (!record_key_equal (&root, &proof->root))
        return false;
    *tree = next;
    return true;
}

/*  Checks the entries from first to last, which is the end of a block or of the list, and appends
    them to tree. */
static int check_block (tables_txn_t *txn, const merkle_t *stored, uint64_t first, uint64_t last,
                        merkle_t *tree, nexus_error_t *error)
{
    merkle_t block, expected = {.size = last - first + 1};
    merkle_node_t node = {AUDIT_LEVEL, (first - 1) >> AUDIT_LEVEL};
    if (read_block (txn, first, last, &block, error))
        return -1;
    size_t peaks = (size_t)__builtin_popcountll (expected.size);
    if (expected.size == 1 << AUDIT_LEVEL) {
        if (read_hash (txn, node, &expected.peaks[0], error))
            return -1;
        merkle_add (tree, AUDIT_LEVEL, &expected.peaks[0], NULL, NULL);
    } else {
        size_t all = (size_t)__builtin_popcountll (stored->size);
        memcpy (expected.peaks, stored->peaks + all - peaks, peaks * sizeof (record_key_t));
        merkle_extend (tree, last, expected.peaks, peaks);
    }
    return memcmp (block.peaks, expected.peaks, peaks * sizeof (record_key_t)) == 0
               ? 0
               : nexus_error_set (error, NEXUS_CORRUPT,
                                  "the audit was changed: the entries %" PRIu64 " to %" PRIu64
                                  " do not have the hash that the ledger has stored",
                                  first, last);
}

int audit_check (tables_txn_t *txn, nexus_error_t *error)
{
    const uint64_t block = 1 << AUDIT_LEVEL;
    merkle_t stored, tree = {.size = 0};
    record_key_t hashes[MERKLE_COVER_MAX];
    size_t count;
    if (audit_read_tree (txn, &stored, error))
        return -1;
    /*  The first block may lack entries that were deleted. */
    uint64_t begin = (audit_oldest (stored.size) - 1 + block - 1) & ~(block - 1);
    if (read_proof (txn, 0, begin, hashes, &count, error))
        return -1;
    merkle_extend (&tree, begin, hashes, count);
    while (tree.size < stored.size) {
        uint64_t left = stored.size - tree.size;
        if (check_block (txn, &stored, tree.size + 1, tree.size + (left < block ? left : block),
                         &tree, error))
            return -1;
    }
    record_key_t root = merkle_root (&tree), expected = merkle_root (&stored);
    return record_key_equal (&root, &expected)
               ? 0
               : nexus_error_set (error, NEXUS_CORRUPT,
                                  "the audit was changed: its hashes do not belong together");
}
