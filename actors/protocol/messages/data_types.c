/*  data_types - the names of types and codecs */
#include "actors/protocol/messages/data_types.h"

RECORD_ENUM_DEFINE (data_type, DATA_TYPES)
RECORD_ENUM_DEFINE (data_codec, DATA_CODECS)
