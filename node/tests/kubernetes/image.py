#!/usr/bin/env python3
"""image.py FOLDER PROGRAM FILE: writes a folder as an OCI archive whose entry point is PROGRAM, with | between arguments."""

import hashlib
import io
import json
import sys
import tarfile


def add_file(archive: tarfile.TarFile, name: str, data: bytes) -> None:
    info = tarfile.TarInfo(name)
    info.size = len(data)
    archive.addfile(info, io.BytesIO(data))


def add_blob(archive: tarfile.TarFile, kind: str, content: object) -> dict[str, object]:
    data = content if isinstance(content, bytes) else json.dumps(content).encode()
    digest = hashlib.sha256(data).hexdigest()
    add_file(archive, f"blobs/sha256/{digest}", data)
    return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(data)}


def write_image(folder: str, program: str, out: str) -> None:
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        archive.add(folder, ".")
    with tarfile.open(out, "w") as archive:
        files = add_blob(archive, "layer.v1.tar", layer.getvalue())
        root = {"type": "layers", "diff_ids": [files["digest"]]}
        config = {"architecture": "amd64", "os": "linux", "config": {"Entrypoint": program.split("|")}, "rootfs": root}
        kind = "application/vnd.oci.image.manifest.v1+json"
        manifest = {"schemaVersion": 2, "mediaType": kind, "config": add_blob(archive, "config.v1+json", config), "layers": [files]}
        listed = add_blob(archive, "manifest.v1+json", manifest) | {"annotations": {"org.opencontainers.image.ref.name": "latest"}}
        add_file(archive, "oci-layout", b'{"imageLayoutVersion":"1.0.0"}')
        add_file(archive, "index.json", json.dumps({"schemaVersion": 2, "manifests": [listed]}).encode())


if __name__ == "__main__":
    write_image(*sys.argv[1:])
