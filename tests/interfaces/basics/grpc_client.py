"""Runs a job over gRPC, with the code that protoc makes from nexus.proto.

grpc_client.py ADDRESS AUTHORITY TOKEN
"""

import sys
from pathlib import Path

import grpc
import nexus_pb2
import nexus_pb2_grpc

address, authority, token = sys.argv[1:]
channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(Path(authority).read_bytes()))
cluster = nexus_pb2_grpc.NexusStub(channel)
caller = [("authorization", f"Bearer {token}")]

spec = nexus_pb2.JobSpec(
    name="remote",
    command=["sh", "-c", "echo hello over $HOW"],
    env={"HOW": "gRPC"},
    resources=nexus_pb2.Resources(cpu=0.25),
)
job = cluster.SubmitJob(spec, metadata=caller)
lines = b"".join(part.text for part in cluster.FollowJobLines(nexus_pb2.LinesQuery(job_id=job.id), metadata=caller))
print(lines.decode().split(" ", 2)[2], end="")
print("cpu", cluster.GetJob(nexus_pb2.JobQuery(job_id=job.id), metadata=caller).job.spec.resources.cpu)
try:
    cluster.GetJob(nexus_pb2.JobQuery(job_id="none-0"), metadata=caller)
except grpc.RpcError as error:
    print(error.code().name)
