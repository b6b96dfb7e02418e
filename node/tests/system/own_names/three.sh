#!/usr/bin/env bash
# Starts three nodes on three hosts, and waits until each has both others: `three.sh CASTOR FOLDER`. A host is a network
# namespace with a hosts file of its own. Everything ends with this script, because all processes are in its process namespace.
set -euo pipefail

castor=$1 work=$2
if [ -z "${IN_NAMESPACES-}" ]; then
  export IN_NAMESPACES=1
  exec unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
fi
export PATH=$PATH:/usr/sbin:/sbin
cd "$work"
mount --make-rprivate /
mount -t tmpfs tmpfs /run
ip link add lan type bridge
ip link set lan up
"$castor" pki init --cluster names --dir pki >made
touch users.toml
chmod 0600 users.toml

# start NUMBER SEEDS: starts a node on a host of its own, as `castor setup` and Debian's installer would write their files.
start() {
  local node=cas$1 other
  ip netns add "$node"
  ip link add "to$1" type veth peer name eth0 netns "$node"
  ip link set "to$1" master lan up
  ip -n "$node" link set lo up
  ip -n "$node" addr add "10.0.0.$1/24" dev eth0
  ip -n "$node" link set eth0 up
  "$castor" pki issue "$node" --dir pki >>made
  mkdir "$node" "$node/services"
  {
    printf '127.0.0.1 localhost\n127.0.1.1 %s.example.org %s\n' "$node" "$node"
    for other in 1 2 3; do
      [ "$other" = "$1" ] || echo "10.0.0.$other cas$other.example.org cas$other"
    done
  } >"$node/hosts"
  cat >"$node/castor.toml" <<T
[node]
name = "$node"
state_folder = "$work/$node/state"
[http]
listen = "127.0.0.1:8443"
trusted_proxies = ["127.0.0.1"]
[ops]
admin_socket = "$work/$node/admin.sock"
[cluster]
name = "names"
advertise = "$node:8445"
seeds = [$2]
ca_file = "$work/pki/ca.pem"
keyring_file = "$work/pki/keyring"
certificate = "$work/pki/$node/node.pem"
key = "$work/pki/$node/node.key"
[authn.file]
path = "$work/users.toml"
[services]
folder = "$work/$node/services"
T
  ip netns exec "$node" unshare --mount bash -c '
    mount --bind "$1/hosts" /etc/hosts && exec "$2" serve --config "$1/castor.toml"
  ' node "$work/$node" "$castor" >"$node/log" 2>&1 &
}

# The first node knows no other, and the others know it alone.
start 1 ''
start 2 '"cas1:8445"'
start 3 '"cas1.example.org:8445"'

for node in cas1 cas2 cas3; do
  deadline=$((SECONDS + 30))
  until [ "$("$castor" status --config "$node/castor.toml" 2>&1 | grep -c '^cas[123] *ready *yes')" = 2 ]; do
    if [ "$SECONDS" -ge "$deadline" ]; then
      "$castor" status --config "$node/castor.toml" || true
      tail -n 30 cas*/log
      exit 1
    fi
    sleep 0.2
  done
  echo "$node has both others"
done
