/*  gpu_names - what CUDA calls the GPUs of this worker

    The cluster knows a GPU by its number on the worker. CUDA may count differently: it leaves out GPUs
    that it cannot use, and has no numbers for MIG instances. Then a rank gets UUIDs in
    CUDA_VISIBLE_DEVICES. It gets numbers wherever they are right, because programs read them, and
    because PyTorch 1.13 counts no GPUs if it finds UUIDs there.

    The actor "gpus" writes the table, and the actor that starts tasks reads it. Thread-safe.
*/
#pragma once

#include "runtime/record/record.h"

enum { GPU_UUID_SIZE = 96, GPU_DEVICE_SIZE = 24 };

typedef struct {
    uint64_t number;
    char uuid[GPU_UUID_SIZE]; /* "GPU-8932f937-..." or "MIG-..."; empty: not known */
    bool has_cuda_number;     /* CUDA counts it by that number, in the order PCI_BUS_ID */
    char device[GPU_DEVICE_SIZE]; /* "/dev/nvidia3", of the whole GPU; empty: not known */
} gpu_name_t;

typedef struct gpu_names gpu_names_t;

gpu_names_t *gpu_names_new (void);
/*  Accepts NULL. */
void gpu_names_destroy (gpu_names_t **self_p);

/*  Replaces the table by a copy of this one. */
void gpu_names_set (gpu_names_t *self, const gpu_name_t *names, size_t count);
/*  Returns the value of CUDA_VISIBLE_DEVICES for these GPUs, in the arena. If the worker has just started,
    waits up to 5 s for the first table. With self NULL, returns the numbers.
    The process can open only the device files of visible, which includes gpus (unsorted,
    may repeat; NULL: all). CUDA then counts only those, so numbers become positions among them; UUIDs stay. */
const char *gpu_names_list_among (gpu_names_t *self, const record_ints_t *gpus,
                                  const record_ints_t *visible, arena_t *arena);
/*  Returns the device files of these GPUs, each once, in the arena; none, with *ret_known false, if one is
    unknown. Waits for the first table as gpu_names_list_among does. Accepts self NULL. */
record_strings_t gpu_names_devices (gpu_names_t *self, const record_ints_t *gpus, arena_t *arena,
                                    bool *ret_known);

/*  These say whether a job could get a GPU of this machine, also from another worker on it. At first: no. */
void gpu_names_set_usable (gpu_names_t *self, bool any);
bool gpu_names_has_usable (const gpu_names_t *self);
/*  These say whether the driver counts a GPU that does not answer. The second one accepts NULL. */
void gpu_names_set_lost (gpu_names_t *self, bool any);
bool gpu_names_has_lost (const gpu_names_t *self);
