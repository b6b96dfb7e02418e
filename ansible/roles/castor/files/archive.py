"""Makes the archive of one host: what `castor setup write` makes, with what the inventory says beyond a plan.

It reads a JSON object, which tasks/archive.yml describes, from standard input and writes another one to standard output. The
same input gives the same bytes. A run with `check` leaves no file.
"""

import fcntl
import hashlib
import io
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any, Dict, Optional

# Only written if true, because earlier releases refuse the key.
JOURNAL = "journal = true\n"
HEAD = re.compile(r"(?m)^(?=[ \t]*\[{1,2}[\w.-]+\]{1,2}[ \t]*(?:#.*)?$)")


def merge(text: str, more: str) -> str:
    """Adds the sections of `more` to the configuration `text`. What stands in both is taken from `more`."""
    sections = HEAD.split(text)
    names = [section.partition("\n")[0].strip() for section in sections]
    rest = ""
    for section in HEAD.split(more):
        name, _, lines = section.partition("\n")
        name = name.partition("#")[0].strip()
        if not name.startswith("[") or name not in names:
            rest += section
            continue
        at = names.index(name)
        keys = set(re.findall(r"(?m)^[ \t]*([\w-]+)[ \t]*=", lines))
        kept = [line for line in sections[at].split("\n") if line.partition(" = ")[0] not in keys]
        sections[at] = "\n".join(kept).rstrip("\n") + "\n" + lines.strip("\n") + "\n\n"
    return "".join(sections).rstrip("\n") + "\n" + (f"\n{rest.strip()}\n" if rest.strip() else "")


def set_line(text: str, key: str, value: Optional[str]) -> str:
    """Gives the line of `key` another value, or takes it out."""
    line = "" if value is None else f"{key} = {value}\n"
    return re.sub(rf"(?m)^{key} = .*\n", lambda _: line, text)


def with_ports(line: str, wanted: Dict[str, Any]) -> str:
    """Replaces the default ports in a line with those of the inventory."""
    names = {"8443": "http_port", "8445": "cluster_port", "8446": "primary_port"}
    return re.sub(r':(8443|8445|8446)(?=[" ])', lambda port: f":{wanted[names[port[1]]]}", line)


def node_text(text: str, wanted: Dict[str, Any]) -> str:
    """The configuration of a node."""
    text = re.sub(r"(?m)^(listen|primary_listen|seeds) = .*$", lambda line: with_ports(line[0], wanted), text)
    text = set_line(text, "trusted_proxies", json.dumps(wanted["trusted_proxies"]))
    header = wanted["request_id_header"]
    text = set_line(text, "request_id_header", json.dumps(header) if header else None)
    return merge(text, wanted["extra_config"])


def has_journal(wanted: Dict[str, Any], folder: Path) -> bool:
    """Unless the inventory decides, a new cluster gets a journal, and an existing one stays as it is."""
    if wanted["journal"] != "default" or wanted["own_keys"]:
        return bool(wanted["journal"] == "on")
    plan = folder / "plan.toml"
    return not (folder / "authority").exists() or (plan.exists() and JOURNAL in plan.read_text(encoding="utf-8"))


def setup(wanted: Dict[str, Any], folder: Path) -> None:
    """Runs `castor setup write` in `folder`."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    plan = folder / "plan.toml"
    comment, _, settings = wanted["plan"].partition("\n")
    journal = JOURNAL if has_journal(wanted, folder) else ""
    plan.write_text(f"{comment}\n{journal}{settings}", encoding="utf-8")
    program = wanted["program"]
    # The program goes into one archive alone, below: it is the largest part.
    command = [program, "setup", "write", str(plan), "--dir", str(folder), "--program", "/dev/null", "--json"]
    password = None
    if not (folder / "users.toml").exists():
        # Written first, so that it is known even if this run ends early.
        kept = folder / "first-password"
        if not kept.exists():
            with open(os.open(kept, os.O_WRONLY | os.O_CREAT, 0o600), "w", encoding="utf-8") as file:
                file.write(secrets.token_urlsafe(12) + "\n")
        password = kept.read_text(encoding="utf-8")
        command.append("--password")
    done = subprocess.run(command, input=password, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(done.stderr.strip() or f"{program} setup write ended with {done.returncode}")


def archive(wanted: Dict[str, Any], folder: Path) -> Dict[str, Any]:
    """The archive of the host, and texts for the roles that have no archive."""
    host = wanted["host"]
    files: Dict[str, bytes] = {}
    with tarfile.open(folder / f"{host}.tar") as made:
        for member in made.getmembers():
            content = made.extractfile(member) if member.isfile() else None
            if content is not None:
                files[member.name.partition("/")[2]] = content.read()
    for made_here in folder.glob("*.tar"):
        made_here.unlink()
    services = wanted["services"]
    if services and host != "proxy":
        files = {name: content for name, content in files.items() if not name.startswith("services/")}
        for path in sorted(Path(services).rglob("*")):
            if path.is_file():
                files[f"services/{path.relative_to(services)}"] = path.read_bytes()
    files.update({name: text.encode() for name, text in wanted["files"].items()})
    if host == "proxy":
        text = re.sub(r"(?m)^ +server .* max_fails", lambda line: with_ports(line[0], wanted), files["nginx.conf"].decode())
        files["nginx.conf"] = text.encode()
    else:
        files["castor"] = Path(wanted["program"]).read_bytes()
        files["castor.toml"] = node_text(files["castor.toml"].decode(), wanted).encode()
        files["files"] = "".join(f"{name}\n" for name in files if name.startswith(("users.toml", "pki/", "services/"))).encode()
    packed, digest = io.BytesIO(), hashlib.sha256()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for name in sorted(files):
            entry = tarfile.TarInfo(f"{host}/{name}")
            entry.size = len(files[name])
            entry.mode = 0o700 if name in ("install", "castor") else 0o600
            tar.addfile(entry, io.BytesIO(files[name]))
            # A running cluster changes its ring by itself.
            if name != "pki/keyring":
                digest.update(entry.tobuf() + files[name])
    out = Path(wanted["folder"]) / "hosts" / f"{host}.tar"
    if not wanted["check"]:
        out.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        part = out.with_suffix(".part")
        with open(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(packed.getvalue())
        part.replace(out)
    texts = {name: content.decode() for name, content in files.items() if name.startswith("tls/")}
    for name in ("prometheus.yml", "castor-rules.yml"):
        texts[name] = (folder / name).read_text(encoding="utf-8")
    return {"path": str(out), "digest": digest.hexdigest(), "texts": texts}


def main() -> None:
    """Runs once."""
    wanted = json.load(sys.stdin)
    folder = Path(wanted["folder"])
    if wanted["own_keys"] and wanted["host"] != "proxy" and not (wanted["services"] and "users.toml" in wanted["files"]):
        sys.exit("castor_secrets needs castor_users_file and castor_services, too: name the files of this cluster")
    with tempfile.TemporaryDirectory() as scratch, open(wanted["program"], "rb") as lock:
        # Of several hosts at the same time each waits for its turn.
        fcntl.flock(lock, fcntl.LOCK_EX)
        # Keys that somebody else made need none of ours.
        if wanted["check"] or wanted["own_keys"]:
            work = Path(scratch) / "setup"
            if folder.exists() and not wanted["own_keys"]:
                shutil.copytree(folder, work)
        else:
            work = folder
        setup(wanted, work)
        json.dump(archive(wanted, work), sys.stdout)


if __name__ == "__main__":
    main()
