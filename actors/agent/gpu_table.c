/*  gpu_table - gives each GPU of this worker a number that it keeps while the worker runs */
#include "actors/agent/gpu_table.h"

#include "actors/protocol/messages/job.h"

#include <stdio.h>

/*  Returns whether a list has the device or its GPU: by number, or by the beginning of a UUID. */
static bool is_visible (const nvml_device_t *device, const char *list)
{
    char number[12];
    if (!list)
        return true;
    size_t digits = (size_t)snprintf (number, sizeof (number), "%u", device->ordinal);
    for (const char *item = list; *item && !device->is_forbidden;) {
        size_t size = strcspn (item, ",");
        if ((size == digits && !strncmp (item, number, size)) ||
            (size > 4 &&
             (!strncmp (item, device->uuid, size) || !strncmp (item, device->gpu_uuid, size))))
            return true;
        item += size + (item[size] == ',');
    }
    return false;
}

static gpu_entry_t *find_number (const gpu_table_t *self, uint64_t number)
{
    for (size_t i = 0; i < self->count; i++)
        if (self->items[i].number == number)
            return &self->items[i];
    return NULL;
}

static gpu_entry_t *find_uuid (const gpu_table_t *self, const char *uuid)
{
    for (size_t i = 0; i < self->count; i++)
        if (!strcmp (self->items[i].device.uuid, uuid))
            return &self->items[i];
    return NULL;
}

/*  Returns the entry for a device that is seen for the first time; NULL if no number is left. gpus: how many
    whole GPUs the driver counts. */
static gpu_entry_t *make_entry (gpu_table_t *self, const nvml_device_t *device, uint64_t gpus)
{
    uint64_t number = device->index;
    gpu_entry_t *entry = find_number (self, number);
    if (entry && !entry->device.uuid[0] && !device->is_instance)
        return entry; /* it has never answered before */
    if (entry || device->is_instance)
        number = gpus;
    while (find_number (self, number))
        number++;
    if (number >= GPUS_MAX)
        return NULL;
    size_t at = 0;
    while (at < self->count && self->items[at].number < number)
        at++;
    entry = array_insert (self, at);
    *entry = (gpu_entry_t){.number = number};
    return entry;
}

static void take_device (gpu_table_t *self, const nvml_device_t *device, uint64_t gpus,
                         const char *visible)
{
    gpu_entry_t *entry =
        device->uuid[0] ? find_uuid (self, device->uuid) : find_number (self, device->index);
    if (entry && !device->uuid[0]) {
        if (!entry->is_seen)
            memcpy (entry->device.fault, device->fault, sizeof (device->fault));
        entry->is_seen = true;
        return;
    }
    if (!entry && (entry = make_entry (self, device, gpus)))
        entry->is_visible = is_visible (device, visible);
    if (!entry)
        return;
    entry->device = *device;
    entry->is_seen = true;
    entry->is_replaced = false;
}

/*  Returns whether the GPU of an entry is listed, although the entry is not. */
static bool is_replaced (const gpu_entry_t *entry, const nvml_devices_t *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        const nvml_device_t *device = &devices->items[i];
        if (entry->device.uuid[0] ? !strcmp (device->gpu_uuid, entry->device.gpu_uuid)
                                  : device->is_instance && device->index == entry->number)
            return true;
    }
    return false;
}

void gpu_table_update (gpu_table_t *self, const nvml_devices_t *devices, const char *visible,
                       const char *missing)
{
    uint64_t gpus = devices->count ? devices->items[devices->count - 1].index + 1 : 0;
    for (size_t i = 0; i < self->count; i++)
        self->items[i].is_seen = false;
    for (size_t i = 0; i < devices->count; i++)
        take_device (self, &devices->items[i], gpus, visible);
    for (size_t i = 0; i < self->count; i++) {
        gpu_entry_t *entry = &self->items[i];
        if (entry->is_seen)
            continue;
        entry->is_replaced |= is_replaced (entry, devices);
        snprintf (entry->device.fault, sizeof (entry->device.fault), "%.199s", missing);
    }
}

uint64_t gpu_table_count_usable (const gpu_table_t *self)
{
    uint64_t count = 0;
    for (size_t i = 0; i < self->count; i++)
        count += self->items[i].is_visible && !self->items[i].device.fault[0];
    return count;
}
