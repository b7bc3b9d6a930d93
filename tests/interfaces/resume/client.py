"""Takes the model of a stopped job with the Python client, resumes the job, and takes the final model."""

import json
import struct
import sys
from pathlib import Path

import nexus


def read_weight(path):
    data = Path(path).read_bytes()
    (size,) = struct.unpack_from("<Q", data)
    tensor = json.loads(data[8 : 8 + size])["weight"]
    assert tensor["dtype"] == "F32" and tensor["shape"] == [1, 1], tensor
    return struct.unpack_from("<f", data, 8 + size + tensor["data_offsets"][0])[0]


with nexus.Client() as cluster:
    stopped = cluster.job(sys.argv[1])
    saved = stopped.model("stopped.safetensors")
    print(
        "the weight is the progress",
        read_weight("stopped.safetensors") == saved.progress == stopped.models()[-1].progress > 3,
    )

    resumed = cluster.resume(stopped.id, at=saved.progress, env={"PAUSE": "0"})
    resumed.wait(timeout=300)
    lines = [line.strip() for line in resumed.logs() if line.startswith(("progress", "weight"))]
    print("continues at the model", lines[0] == f"progress {saved.progress}")
    print(lines[-1])
    final = resumed.model("final.safetensors")
    print("final", final.final, final.progress, read_weight("final.safetensors"))
