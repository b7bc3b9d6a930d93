/*  metric_name - which names the metrics of a job may have

    Trainers log names such as "train/loss", "lr-AdamW" and "top-5 accuracy@val". So a name is any
    text of one line.
*/
#pragma once

#include "runtime/record/record.h"

enum { METRIC_NAME_MAX = 63 }; /* bytes */

static inline bool metric_name_valid (const char *name)
{
    size_t size = name ? strlen (name) : 0;
    return size && size <= METRIC_NAME_MAX && record_text_valid (name, size) &&
           !strpbrk (name, "\t\n");
}
