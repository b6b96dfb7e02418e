"""Runs the Compose file on Podman, with this machine's nginx as the image of the proxy."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import load
from shell import attempt, run, wait_until

PACKAGE = Path(__file__).parents[2] / "package/compose"
URL = "https://10.89.77.2/cas"


def load_image(archive: Path, name: str) -> None:
    run("podman", "tag", run("podman", "pull", "--quiet", f"oci-archive:{archive}").split()[-1], name)


def build_nginx_image(place: Path) -> Path:
    root = place / "nginx"
    for path in ["/usr/sbin/nginx", "/etc/passwd", "/etc/group", *re.findall(r"(/\S+) \(", run("ldd", "/usr/sbin/nginx"))]:
        (root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, root / path[1:])
    for folder in ["run", "var/lib/nginx", "var/log/nginx"]:
        (root / folder).mkdir(parents=True)
    run(Path(__file__).with_name("image.py"), root, "/usr/sbin/nginx|-g|daemon off;", place / "nginx.tar")
    return place / "nginx.tar"


def prepare(place: Path) -> Path:
    folder = place / "compose"
    shutil.copytree(PACKAGE, folder)
    shutil.copytree(place / "tls", folder / "tls")
    (folder / "nginx.conf").write_text((PACKAGE / "nginx.conf").read_text().replace("resolver 127.0.0.11", "resolver 10.89.77.1"))
    (folder / "token").write_text(run(place / "castor", "token", "new"))
    (folder / ".env").write_text(f"PUBLIC_URL={URL}\n")
    (folder / "config").mkdir()
    (folder / "config/castor.toml").write_text('outbound.ca_file = "tls.crt"\n')
    shutil.copy(place / "tls/tls.crt", folder / "config")
    shutil.copy(place / "users.toml", folder / "config")
    (place / "containers.conf").write_text(
        '[containers]\ndefault_ulimits = ["nofile=16384:16384", "nproc=4096:4096"]\n'
        '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\nruntime = "runc"\n'
        f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{place}/networks"\n'
    )
    os.environ.update(
        CONTAINERS_CONF=str(place / "containers.conf"),
        DOCKER_HOST=f"unix://{place}/podman.sock",
        CASTOR_IMAGE="localhost/castor",
        NGINX_IMAGE="localhost/nginx",
        COMPOSE="docker-compose",
    )
    load_image(place / "image.tar", "localhost/castor")
    load_image(build_nginx_image(place), "localhost/nginx")
    return folder


def scale_up_and_down(place: Path) -> None:
    compose = ["docker-compose", "--project-directory", str(prepare(place))]
    castor = ["podman", "exec", "-i", "castor-cas1-1", "castor"]

    def scale(extra: int) -> None:
        def is_healthy() -> bool:
            status = json.loads(attempt(*castor, "status", "--json").stdout or "{}")
            return bool(status.get("healthy")) and len(status["members"]) == 2 + extra

        run(*compose, "up", "--detach", "--no-recreate", "--scale", f"extra={extra}")
        wait_until(f"{3 + extra} healthy containers", is_healthy)

    service = subprocess.Popen(["podman", "system", "service", "--time=0", os.environ["DOCKER_HOST"]])
    try:
        wait_until("Podman", (place / "podman.sock").exists)
        scale(0)
        run("podman", "healthcheck", "run", "castor-cas1-1")
        run(*castor, "services", "put", "-", given=load.DEFINITION)
        users = load.Users(URL, place / "tls/tls.crt")
        with users.under_load(with_codes=False):
            scale(2)
            assert "token-readable" in attempt(*castor, "doctor").stdout
            token = place / "compose/token"
            token.write_text(run(place / "castor", "token", "renew", given=token.read_text()))
            run(place / "compose/update")
            scale(0)
        run(*castor, "doctor", "--accept", "receive-buffer")
        run("podman", "stop", "castor-cas2-1", "castor-cas3-1")
        wait_until("the last resort", lambda: "last resort" in attempt(*castor, "status").stdout)
        assert load.Browser(URL, users.ca_file).log_in("plain") == "login"
        users.check_sessions()
    except AssertionError:
        print(attempt(*compose, "logs", "--tail=15").stdout)
        raise
    finally:
        attempt(*compose, "down", "--timeout=1")
        service.terminate()
        service.wait()
