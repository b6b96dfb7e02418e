"""Runs the Compose file on Podman, with this machine's nginx as the image of the proxy."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import load
from shell import attempt, run, wait_until

PACKAGE = Path(__file__).parents[2] / "package/compose"
URL = "https://10.89.77.2/cas"
CASTOR = ["podman", "exec", "-i", "castor-cas1-1", "castor"]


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


@cache
def prepare(place: Path) -> None:
    folder = place / "compose"
    shutil.copytree(PACKAGE, folder)
    shutil.copy(folder / "config/castor.toml.example", folder / "config/castor.toml")
    shutil.copytree(place / "tls", folder / "tls")
    (folder / "nginx.conf").write_text((PACKAGE / "nginx.conf").read_text().replace("resolver 127.0.0.11", "resolver 10.89.77.1"))
    (folder / "token").write_text(run(place / "castor", "token", "new"))
    (folder / ".env").write_text(f"PUBLIC_URL={URL}\n")
    with (folder / "config/castor.toml").open("a") as settings:
        settings.write('[outbound]\nca_file = "tls.crt"\n')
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
        COMPOSE_FILE=str(folder / "compose.yaml"),
    )
    load_image(place / "image.tar", "localhost/castor")
    load_image(build_nginx_image(place), "localhost/nginx")


def scale(extra: int) -> None:
    def is_healthy() -> bool:
        status = json.loads(attempt(*CASTOR, "status", "--json").stdout or "{}")
        return bool(status.get("healthy")) and len(status["members"]) == 2 + extra

    run("docker-compose", "up", "--detach", "--no-recreate", "--scale", f"extra={extra}")
    wait_until(f"{3 + extra} healthy containers", is_healthy)


@contextmanager
def start(place: Path) -> Iterator[load.Users]:
    """Three nodes on new volumes, with users who have logged in."""
    prepare(place)
    service = subprocess.Popen(["podman", "system", "service", "--time=0", os.environ["DOCKER_HOST"]])
    try:
        wait_until("Podman", lambda: attempt("docker-compose", "ps").returncode == 0)
        scale(0)
        run("podman", "healthcheck", "run", "castor-cas1-1")
        run(*CASTOR, "services", "put", "-", given=load.DEFINITION)
        yield load.Users(URL, place / "tls/tls.crt")
    except AssertionError:
        log = attempt("docker-compose", "logs").stdout.splitlines()
        print(*[line for line in log if '"who"' not in line][-150:], attempt(*CASTOR, "status").stdout, sep="\n")
        raise
    finally:
        attempt("docker-compose", "down", "--volumes", "--timeout=1")
        service.terminate()
        service.wait()


def scale_up_and_down(place: Path) -> None:
    with start(place) as users:
        with users.under_load(with_codes=False):
            scale(2)
            assert "token-readable" in attempt(*CASTOR, "doctor").stdout
            token = place / "compose/token"
            token.write_text(run(place / "castor", "token", "renew", given=token.read_text()))
            run(place / "compose/update")
            scale(0)
        run(*CASTOR, "doctor", "--accept", "receive-buffer")
        run("podman", "stop", "castor-cas2-1", "castor-cas3-1")
        wait_until("the last resort", lambda: "last resort" in attempt(*CASTOR, "status").stdout)
        assert load.Browser(URL, users.ca_file).log_in("plain") == "login"
        users.check_sessions()


def restore_sessions(place: Path) -> None:
    """Under Compose, sessions and logouts survive `down`, and `kill` with an extra node."""
    with start(place) as users:
        for stop, extra in [("down", 0), ("kill", 1)]:
            scale(extra)
            users.end_session()
            run("docker-compose", stop)
            scale(extra)
            wait_until("the proxy", lambda: load.Browser(URL, users.ca_file).send("/login")[0] == 200)
            users.check_sessions()
