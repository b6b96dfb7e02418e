# shellcheck shell=bash
# Makes hosts on this machine, for scripts that source it: each is a set of namespaces with a copy of this system, in which
# systemd runs the services. Without a writable cgroup v2, a stand-in runs what their units say, and the output says so.
# Before, the script sets `work`, an empty folder, and `hosts`, which has the address of each host in 10.0.0.0/24 under its name.
# Then it is in $work, which only it can see, on a machine with the address 10.0.0.20, and `ssh` leads to the hosts. Everything
# ends with the script, because all processes are in its process namespace.

if [ -z "${GROUPS_OF_HOSTS+set}" ]; then
  if [ "$(id -u)" != 0 ] || ! unshare --net --mount true 2>/dev/null; then
    echo "hosts need root and the permission to create namespaces" >&2
    exit 1
  fi
  groups=$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts)
  [ -z "$groups" ] || groups=$groups/castor-hosts-$$
  status=0
  GROUPS_OF_HOSTS=$groups unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@" || status=$?
  [ ! -d "${groups:-/none}" ] || find "$groups" -depth -type d -exec rmdir {} \;
  exit "$status"
fi

groups=$GROUPS_OF_HOSTS
mount --make-rprivate /
mount -t tmpfs tmpfs "$work"
cd "$work"
mkdir bin

# This machine and the wire between all.
ip link set lo up
ip link add lan type bridge
ip addr add 10.0.0.20/24 dev lan
ip link set lan up

# The file system of the host $1: this machine's, with changes of its own, and nothing of its services.
system_of() {
  local root=$work/$1/root node
  mkdir -p "$work/$1/changes" "$work/$1/work" "$root"
  mount -t overlay overlay -o "lowerdir=/,upperdir=$work/$1/changes,workdir=$work/$1/work" "$root"
  mount -t tmpfs tmpfs "$root/run"
  mount -t tmpfs tmpfs "$root/tmp"
  mount -t tmpfs tmpfs "$root/dev" -o mode=755
  for node in null zero full random urandom tty; do
    touch "$root/dev/$node"
    mount --bind "/dev/$node" "$root/dev/$node"
  done
  mkdir "$root/dev/pts" "$root/dev/shm"
  mount -t devpts devpts "$root/dev/pts" -o newinstance,ptmxmode=0666
  ln -s pts/ptmx "$root/dev/ptmx"
  ln -s /proc/self/fd "$root/dev/fd"
  rm -rf "$root"/etc/systemd/system/*.wants "$root/etc/castor" "$root/usr/local/bin/castor"
  : >"$root/etc/machine-id"
  echo "$1" >"$root/etc/hostname"
}

# What the first process of the host $1 does, in namespaces of its own; $2 is `systemd`, or not.
first_process() {
  local root=$work/$1/root
  hostname "$1"
  mount -t proc proc "$root/proc"
  # Settings of the kernel are the machine's, and no host may change them.
  mount --bind "$root/proc/sys" "$root/proc/sys"
  mount -o remount,ro,bind "$root/proc/sys"
  mount -t sysfs sysfs "$root/sys" -o ro
  if [ "$2" = systemd ]; then
    mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
    exec env -i container=lxc PATH=/usr/sbin:/usr/bin chroot "$root" /lib/systemd/systemd --system --unit=basic.target --log-target=null
  fi
  exec chroot "$root" sleep infinity
}
export -f first_process
export work

# host NAME ADDRESS: starts a host and connects it.
host() {
  local outside
  if [ "$service" = systemd ]; then
    mkdir -p "$groups/$1"
  fi
  (
    [ "$service" != systemd ] || echo 0 >"$groups/$1/cgroup.procs"
    exec unshare --net --mount --pid --fork --kill-child --uts --ipc --cgroup \
      bash -euc 'first_process "$@"' host "$1" "$service" </dev/null >/dev/null
  ) &
  outside=$!
  within 5 "the first process of $1" pgrep -P "$outside"
  pgrep -P "$outside" >"$work/$2.pid"
  ip link add "$1" type veth peer name eth0 netns "$(cat "$work/$2.pid")"
  ip link set "$1" master lan up
  on "$2" "ip link set lo up && ip addr add $2/24 dev eth0 && ip link set eth0 up"
}

# on ADDRESS COMMAND: runs it on that host, as a login over ssh would.
on() { "$work/bin/ssh" "root@$1" "$2"; }

# within SECONDS WHAT COMMAND...: waits until the command succeeds.
within() {
  local deadline=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "waited in vain for $what" >&2; return 1; }
    sleep 0.1
  done
}

cat >bin/ssh <<'S'
#!/bin/sh
# Stands in for ssh: enters the host with that address. Options say nothing here.
while :; do
  case $1 in
    -o) shift 2 ;;
    -*) shift ;;
    *) break ;;
  esac
done
pid=$(cat "$HOSTS/${1#root@}.pid")
shift
exec nsenter --target "$pid" --net --mount --pid --uts --ipc --cgroup --root --wd \
  env -i HOME=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c "cd && $*"
S
cat >bin/systemctl <<'S'
#!/bin/bash
# Stands in for systemctl where systemd does not run: starts a unit's command as its user, who may write where the unit says.
for last; do :; done
unit=/etc/systemd/system/$last.service
[ -e "$unit" ] || unit=/usr/lib/systemd/system/$last.service
value() { sed -n "s/^$1=//p" "$unit"; }
stop() { pkill -TERM -x castor && while pgrep -x castor >/dev/null; do sleep 0.1; done; }
case "$1 $last" in
  "reload-or-restart nginx") pgrep -x nginx >/dev/null && exec nginx -s reload || exec nginx ;;
  "disable castor" | "stop castor") stop ;;
  "show castor") echo "LoadState=loaded"; pgrep -x castor >/dev/null && echo "ActiveState=active" || echo "ActiveState=inactive" ;;
  "is-enabled castor" | "is-enabled 'castor'") pgrep -x castor >/dev/null ;;
  "start castor" | "restart castor")
    [ "$1" = start ] && pgrep -x castor >/dev/null && exit
    stop
    user=$(value User)
    install -d -o "$user" -g "$(value Group)" -m 0750 "/run/$(value RuntimeDirectory)" "/var/log/$(value LogsDirectory)"
    setsid unshare --mount bash -c '
      mount --bind "$1" "$1" && mount -o remount,ro,bind / && shift
      exec setpriv --reuid "$1" --regid "$1" --init-groups --no-new-privs --bounding-set -all ${@:2}
    ' unit "/var/log/$(value LogsDirectory)" "$user" "$(value ExecStart)" </dev/null >/run/castor.log 2>&1 &
    ;;
esac
S
chmod +x bin/*
export HOSTS=$work PATH=$work/bin:$PATH:/usr/sbin:/sbin

service=systemd
if [ -z "$groups" ] || ! mkdir "$groups"; then
  service=none
fi
is_up() { on "$1" 'systemctl is-system-running' | grep -q -E 'running|degraded'; }
for name in "${!hosts[@]}"; do
  system_of "$name"
  host "$name" "${hosts[$name]}"
done
if [ "$service" = systemd ]; then
  rm bin/systemctl
  for address in "${hosts[@]}"; do
    within 60 "systemd on $address" is_up "$address"
  done
  echo "services: run by systemd, as their units say"
else
  for name in "${!hosts[@]}"; do
    install bin/systemctl "$name/root/usr/bin/systemctl"
    mkdir -p "$name/root/run/systemd/system"
  done
  echo "SKIPPED: systemd in the hosts, for lack of a writable cgroup v2; a stand-in runs the units"
fi
