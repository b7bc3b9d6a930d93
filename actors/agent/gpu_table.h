/*  gpu_table - gives each GPU of this worker a number that it keeps while the worker runs

    The masters give GPUs to ranks by these numbers. The driver's own numbers can change when a GPU is
    lost; then two ranks would get the same GPU. A whole GPU gets the index that it has when it is first
    seen, if that is free. MIG instances get the numbers after those of all GPUs.

    No I/O, no clock.
*/
#pragma once

#include "actors/agent/nvml.h"

typedef struct {
    uint64_t number;
    nvml_device_t device; /* as it was seen last */
    bool is_visible;      /* the worker's own CUDA_VISIBLE_DEVICES has it */
    bool is_replaced;     /* its GPU is divided in another way now */
    bool is_seen;         /* in the last list */
} gpu_entry_t;
typedef ARRAY (gpu_entry_t) gpu_table_t; /* by number */

/*  Takes over what the driver lists now. Entries that it does not list any more get the fault missing.
    visible: the worker's CUDA_VISIBLE_DEVICES, or NULL. */
void gpu_table_update (gpu_table_t *self, const nvml_devices_t *devices, const char *visible,
                       const char *missing);
/*  Returns how many of the entries are visible and work. */
uint64_t gpu_table_count_usable (const gpu_table_t *self);
