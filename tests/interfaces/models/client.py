"""Reads the contents, a checksum and the moving average of a job's model, and prints the tensors of the given files."""

import json
import struct
import sys
from pathlib import Path

import nexus


def read_tensors(path):
    data = Path(path).read_bytes()
    (size,) = struct.unpack_from("<Q", data)
    header = json.loads(data[8 : 8 + size])
    return [
        struct.unpack_from("<f", data, 8 + size + header[name]["data_offsets"][0])[0] for name in ("weight", "bias")
    ]


job, *paths = sys.argv[1:]
with nexus.Client() as cluster:
    contents = cluster.read_model_contents(job)
    print("files", *contents.files, "has an average", bool(contents.average))
    cluster.job(job).model("client.safetensors", average=True)
    length = cluster.read_model_checksum(job, average=True).length
    print("the checksum covers the file", length == Path("client.safetensors").stat().st_size)
for path in [*paths, "client.safetensors"]:
    print(path, *read_tensors(path))
