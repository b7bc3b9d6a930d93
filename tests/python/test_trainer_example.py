"""The example for Hugging Face's Trainer survives a killed rank and a drained worker, and its model can be loaded."""

import json
import os
import sys
import time
from pathlib import Path

import pytest
import torch
import yaml
from conftest import until

transformers = pytest.importorskip("transformers")
pytestmark = pytest.mark.nightly

EXAMPLE = Path(__file__).parents[2] / "docs/examples/trainer"


def test_the_model_comes_back(cluster, tmp_path):
    spec = yaml.safe_load((EXAMPLE / "job.yaml").read_text())
    spec["command"] += ["--steps", "960"]
    spec["env"] = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "PYTHONDONTWRITEBYTECODE": "1"}
    (tmp_path / "train.py").write_bytes((EXAMPLE / "train.py").read_bytes())
    (tmp_path / "job.yaml").write_text(json.dumps(spec))
    job = cluster.nexus("job", "submit", str(tmp_path / "job.yaml")).strip()

    def wait_for_reports(count):
        end = time.monotonic() + 300
        while cluster.logs(job, 3).count("'loss'") < count:
            assert time.monotonic() < end and cluster.phase(job) != "failed", cluster.logs(job, 3)
            time.sleep(0.1)

    def tasks():
        return json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"]

    def losses():
        return json.loads(cluster.nexus("job", "metrics", job, "--name", "loss", "--all", "--json"))["points"]

    wait_for_reports(3)
    cluster.kill(job, 1)
    cluster.wait_for(job, 1, "rank 1 continues at step")
    cluster.nexus("worker", "drain", tasks()[0]["runs"][-1]["worker_name"])
    assert cluster.wait(job, 400) == "succeeded", cluster.nexus("job", "logs", job)
    first = tasks()[0]["runs"]
    assert first[0]["worker_name"] != first[-1]["worker_name"] and "rank 0 continues at step" in cluster.logs(job, 0)

    until(lambda: losses()[-1]["step"] == 240)  # the job counts the steps that a rank computes
    assert losses()[-1]["value"] < losses()[0]["value"]
    cluster.nexus("job", "fetch", job, str(tmp_path / "result"))
    model = transformers.AutoModelForCausalLM.from_pretrained(tmp_path / "result/rank-0/model")
    tokenizer = transformers.AutoTokenizer.from_pretrained(tmp_path / "result/rank-0/model")
    tokens = tokenizer("The function returns the value of the expression.", return_tensors="pt").input_ids[:, :-1]
    with torch.no_grad():
        assert model(tokens, labels=tokens).loss < 2.7  # 5.6 without training
