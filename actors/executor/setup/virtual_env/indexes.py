"""Where packages come from: pip's settings, and what uv must be told to follow them."""

import configparser
import os
import re
import sys
from pathlib import Path

from basics import WORKER_LACKS, fail, read_lists, strip_comments

# uv reads neither pip's variables nor its configuration.
PIP_OPTIONS = {
    "index-url": ("UV_INDEX_URL", "UV_DEFAULT_INDEX"),
    "extra-index-url": ("UV_EXTRA_INDEX_URL", "UV_INDEX"),
    "find-links": ("UV_FIND_LINKS",),
    "constraint": ("UV_CONSTRAINT",),
    "trusted-host": ("UV_INSECURE_HOST",),
    "no-index": (),
    "pre": ("UV_PRERELEASE",),
    "cert": ("SSL_CERT_FILE",),
    "proxy": ("HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"),
}
SYSTEM_AUTHORITIES = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt")


def is_on(value: str) -> bool:
    return value.lower() in ("1", "true", "yes", "on")


def find_authorities() -> "str | None":
    """Returns what pip trusts without its option cert. uv would trust only its own authorities."""
    named = os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE")
    if named or any(name in os.environ for name in ("SSL_CERT_DIR", "UV_SYSTEM_CERTS", "UV_NATIVE_TLS")):
        return named
    return next((path for path in SYSTEM_AUTHORITIES if os.path.isfile(path)), None)


def pip_settings() -> "dict[str, str]":
    home = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    named = os.environ.get("PIP_CONFIG_FILE", "")
    files = ["/etc/xdg/pip/pip.conf", "/etc/pip.conf", os.path.expanduser("~/.pip/pip.conf")]
    files += [f"{home}/pip/pip.conf", f"{sys.prefix}/pip.conf", named]
    config = configparser.RawConfigParser(strict=False)
    try:
        config.read([] if named == os.devnull else files)
    except (configparser.Error, UnicodeError) as error:
        fail(f"cannot read pip's configuration: {error}", WORKER_LACKS)
    settings = {}
    for section in filter(config.has_section, ("global", "install")):
        settings.update({key.replace("_", "-"): value for key, value in config.items(section)})
    for option in PIP_OPTIONS:
        value = os.environ.get("PIP_" + option.upper().replace("-", "_"))
        if value:
            settings[option] = value
    return {option: settings[option] for option in PIP_OPTIONS if option in settings}


class Sources:
    """The indexes for a requirements file, with the variables and options that lead uv there."""

    def __init__(self, file: Path) -> None:
        self.text = strip_comments("\n".join(read_lists(file).values())).replace("\\\n", "")
        self.variables = {"UV_INDEX_STRATEGY": "unsafe-best-match", **os.environ, "UV_NO_WRAP": "1"}  # as pip chooses
        self.options: "list[str]" = []
        for option, value in {"cert": find_authorities(), **pip_settings()}.items():
            if value and not any(name in os.environ for name in PIP_OPTIONS[option]):
                self.translate(option, value)
        # For pip the line in the file wins. For uv the worker's mirror would.
        named = re.findall(r"^\s*(?:-i|--index-url)[\s=]*[\"']?([^\s\"']+)", self.text, re.MULTILINE)
        self.indexes = [
            *named[-1:],
            self.variables.get("UV_DEFAULT_INDEX") or self.variables.get("UV_INDEX_URL") or "https://pypi.org/simple",
        ]
        if named:
            self.variables.pop("UV_DEFAULT_INDEX", None)
            self.variables["UV_INDEX_URL"] = named[-1]
        self.is_offline = "--no-index" in [*self.options, *self.text.split()] or is_on(
            self.variables.get("UV_OFFLINE", "")
        )

    def translate(self, option: str, value: str) -> None:
        if option in ("no-index", "pre"):
            self.options += [f"--{option}"] * is_on(value)
        elif option == "cert":
            path = os.path.expanduser(value)
            self.variables.setdefault("SSL_CERT_DIR" if os.path.isdir(path) else "SSL_CERT_FILE", path)
        elif option == "proxy":
            self.variables["HTTPS_PROXY"] = value
            self.variables.setdefault("HTTP_PROXY", value)
        else:  # not as arguments, which other users see: a URL may contain a password
            self.variables[PIP_OPTIONS[option][0]] = ("," if option == "find-links" else " ").join(value.split())
