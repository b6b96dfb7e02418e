#!/usr/bin/env bash
# Functions for scripts that start and kill the nodes of a demo cluster themselves. Nodes are numbered from 1. Sourcing this file
# creates the folder $place. At the exit, the folder is removed and all processes are stopped.

# /tmp may be in memory, and a journal belongs on a disk.
place=$(mktemp -d "${TMPDIR:-/var/tmp}/castor-cluster.XXXXXX")
cluster=$place/cluster.json
demo=
pids=() urls=() ops_urls=()
trap 'stop_demo; stop_nodes KILL "${!pids[@]}"; rm -rf "$place"' EXIT
trap 'exit 130' INT TERM

fail() { # message
  tail -n 20 "$place"/*.log >&2
  echo "FAILED: $1" >&2
  exit 1
}

wait_until() { # command
  local deadline=$((SECONDS + 120)) pid
  until "$@"; do
    for pid in $demo "${pids[@]}"; do kill -0 "$pid" 2>/dev/null || fail "a process exited before: $*"; done
    [ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*"
    sleep 0.05
  done
}

start_demo() { # program, arguments of the demo
  local node url ops_url
  rm -rf "$place/demo" "$place"/*.log
  "$1" demo --dir "$place/demo" "${@:2}" >"$place/demo.log" 2>&1 &
  demo=$!
  wait_until test -s "$place/demo/cluster.json"
  cp "$place/demo/cluster.json" "$cluster"
  urls=() ops_urls=() node=1
  while read -r url ops_url; do
    # shellcheck disable=SC2034 # for the sourcing script
    urls[node]=$url ops_urls[node++]=$ops_url
  done < <(jq -r '.nodes[] | "\(.url) \(.ops_url)"' "$cluster")
}

stop_demo() {
  [ -z "$demo" ] || { kill "$demo" 2>/dev/null && wait "$demo" || true; }
  demo=
}

# Lets the demo write the configuration and the keys of a new cluster.
create_cluster() { # program, number of nodes
  stop_nodes KILL "${!pids[@]}"
  start_demo "$1" --nodes "$2" --no-nginx --set tickets.snapshot=off
  stop_demo
}

start_nodes() { # program, value of tickets.snapshot, nodes
  local node
  for node in "${@:3}"; do
    "$1" serve --config "$place/demo/node$node/castor.toml" --set "tickets.snapshot=$2" >>"$place/node$node.log" 2>&1 &
    pids[node]=$!
  done
}

stop_nodes() { # signal, nodes
  local node
  for node in "${@:2}"; do kill "-$1" "${pids[node]}" || true; done
  for node in "${@:2}"; do
    wait "${pids[node]}" || true
    unset 'pids[node]'
  done
} 2>/dev/null

request() { # arguments of curl
  curl --silent --fail --noproxy '*' --max-time 60 --cacert "$place/demo/web/ca.pem" "$@"
}

# Starts no process, because polling with curl would take CPU time from a node that is being timed.
is_ready() { # node
  local address=${ops_urls[$1]#http://} status=
  { printf 'GET /ready HTTP/1.0\r\nHost: %s\r\n\r\n' "$address" >&3 && read -r -t 5 _ status _ <&3; } 3<>"/dev/tcp/${address/://}"
  [ "$status" = 200 ]
} 2>/dev/null

# Prints the sum of the matching series.
read_metric() { # regular expression, node
  request "${ops_urls[$2]}/metrics" | awk -v series="^$1" '$0 ~ series { sum += $NF; found = 1 } END { if (found) printf "%.0f\n", sum }'
}

has_metric() { # regular expression, value, node
  [ "$(read_metric "$1" "$3")" = "$2" ]
}

wait_for_all() { # command, which gets each node as its last argument
  local node
  for node in "${!ops_urls[@]}"; do wait_until "$@" "$node"; done
}
