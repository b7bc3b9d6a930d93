"""Runs the cases of tests/twins against the Python client. twins_test.c does that for the command."""

import json
import os
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest
from nexus import Invalid, NotFound
from nexus._client import (
    authority_file,
    bundle,
    hash_cache,
    ignore,
    job_backend,
    module,
    old_checkpoints,
    program,
    progress,
    proxy,
    transfer,
    text_file,
)
from nexus._client.requirements import Requirements

TABLES = Path(__file__).absolute().parents[1] / "twins"


def to_bytes(content):
    return content.encode() if isinstance(content, str) else bytes.fromhex(content["hex"])


def save(name, content):
    path = Path(name.rstrip("*"))
    path.write_bytes(to_bytes(content))
    path.chmod(0o755 if name.endswith("*") else 0o644)
    return path


def parse_proxy(url):
    found = proxy.parse("", url)
    return [found.scheme, found.host, found.port, found.credentials.decode()]


def find_proxy(variables, endpoint):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "environ", variables)
        found = proxy.find(endpoint)
    return found and found.variable


def ignores(folders, path):
    rules = [
        rule
        for folder, text in folders.items()
        if path.startswith(folder)
        for rule in ignore.parse(Path(folder), text.encode())
    ]
    return bool(ignore.decide(rules, Path(path), path.endswith("/")))


def read_rules(content):
    try:
        return text_file.read(save("rules", content))
    except ValueError:
        return None


def read_requirements(text, is_toml):
    found = Requirements(text, is_toml)
    return {
        "paths": [[named.kind.name.lower(), named.path, named.line, named.is_optional] for named in found.paths],
        "has_dependencies": found.has_dependencies,
        "nexus_line": found.nexus_line,
    }


def find_interpreter(name, content):
    try:
        return program.find_interpreter(save(name, content))
    except Invalid:
        return "refused"


def find_module(files, name):
    folder = Path(tempfile.mkdtemp(dir="."))
    for file in files.split():
        (folder / file).parent.mkdir(parents=True, exist_ok=True)
        (folder / file).touch()
    try:
        return list(module.find(folder, name) or ())
    except (Invalid, NotFound) as error:
        return "invalid" if isinstance(error, Invalid) else "missing"


def find_old_checkpoints(runs):
    outputs = []
    for attempt, words in enumerate(runs):
        for word in words.split():
            path, _, target = word.lstrip("~").partition(">")
            kind = bundle.LINK if target else bundle.FOLDER if path.endswith("/") else bundle.REGULAR
            file = bundle.File(path.rstrip("/"), 0, 0, kind=kind, text=target)
            outputs.append(old_checkpoints.Chosen(file, attempt, 0 if word.startswith("~") else attempt))
    old = [part for parts in old_checkpoints.find(outputs).values() for part in parts]
    return [output.file.path for output in outputs if output in old]


def join_certificates(names):
    return "".join((TABLES / f"certificates/{name}.pem").read_text() for name in names)


def trust(names):
    return authority_file.Trust(str(save("authority.pem", join_certificates(names))), False, None, stored=True)


def update_authorities(old, sent):
    trust(old).learn(join_certificates(sent))
    text = Path("authority.pem").read_text()
    places = {name: text.find(join_certificates([name])) for name in {*old, *sent}}
    return sorted((name for name in places if places[name] >= 0), key=places.get)


def is_cached(status, name, offset, block, first):
    Path("nexus/hashes").mkdir(parents=True, exist_ok=True)
    Path("nexus/hashes", name).write_bytes(bytes(offset) + to_bytes(block))
    status = SimpleNamespace(**{f"st_{key}": value for key, value in status.items()})
    with save("data", "").open() as file, hash_cache.Entry(file.fileno(), status) as entry:
        return entry.get(first, 1) != b""


RULES = {
    "authority_file.is_behind": lambda names, header: trust(names).is_behind(header),
    "authority_file.update": update_authorities,
    "hash_cache.get": is_cached,
    "ignore.ignores": ignores,
    "ignore.read": read_rules,
    "job_backend.is_nexus": lambda content: job_backend.uses_only_nexus(save("a.py", content)),
    "module.find": find_module,
    "old_checkpoints.find": find_old_checkpoints,
    "program.needs_aggregators": lambda name, content: program.needs_aggregators(save(name, content)),
    "program.interpreter": find_interpreter,
    "program.uses_nexus": lambda name, content: program.uses_nexus(save(name, content)),
    "progress.bytes": progress.format_bytes,
    "progress.duration": lambda ms: progress.format_time(ms / 1000),
    "proxy.find": find_proxy,
    "proxy.list_has": proxy.list_has,
    "proxy.parse": parse_proxy,
    "requirements.list": lambda text: read_requirements(text, False),
    "requirements.toml": lambda text: read_requirements(text, True),
    "transfer.adapt": lambda window, size, ms, trip_ms: transfer.adapt(window, size, ms / 1000, trip_ms / 1000),
}


def read_cases():
    for table in sorted(TABLES.glob("*.txt")):
        for number, line in enumerate(table.read_text(encoding="utf-8").split("\n"), 1):
            if line and not line.startswith("#"):
                rule, *arguments, result = json.loads(line)
                yield f"{table.name}:{number}", f"{table.stem}.{rule}", arguments, result


@pytest.mark.parametrize("rule", sorted({*RULES, *(rule for _, rule, _, _ in read_cases())}))
def test_rule(rule, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    cases = [case for case in read_cases() if case[1] == rule]
    assert cases
    assert {place: RULES[rule](*arguments) for place, _, arguments, _ in cases} == {
        place: result for place, _, _, result in cases
    }


def test_a_proxy_without_a_port_keeps_that_of_httpx():
    assert [proxy.parse("https_proxy", f"{scheme}://proxy").port for scheme in ("http", "https", "socks5")] == [
        80,
        443,
        1080,
    ]
