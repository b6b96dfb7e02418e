#!/usr/bin/env bash
# Walks the pages that make and change a cluster: `walk.sh CASTOR DOCS FOLDER` runs every command that first-cluster.md and
# cluster.md in DOCS show, on six hosts: this machine, four nodes and a proxy. A host is a set of namespaces with a copy of
# this system, in which systemd runs the services. Where systemd cannot start in one, a stand-in runs what their units say,
# and the output says so. Everything ends with this script, because all processes are in its process namespace.
set -euo pipefail

castor=$1 docs=$2 work=$3
declare -A hosts=([cas1]=10.0.0.1 [cas2]=10.0.0.2 [cas3]=10.0.0.3 [cas4]=10.0.0.4 [proxy]=10.0.0.10)
. "$(dirname "$0")/../hosts.sh"
mkdir desk

# What the page takes for granted: the program's archive. The package comes with it.
archive=castor-$("$castor" --version | cut -d ' ' -f 2)-x86_64
grep -q "^tar -xzf $archive.tar.gz" "$docs/first-cluster.md"
mkdir built
strip -o built/castor "$castor"
ln -s /bin/true built/castor-loadtest
PACK_LEVEL=1 "$docs/../../node/package/build-packages" built packed >/dev/null
cp "packed/$archive.tar.gz" desk

failed() {
  for address in "${hosts[@]}"; do
    on "$address" 'journalctl -n 50 --no-pager; cat /run/castor.log; tail -n 20 /var/log/nginx/*' 2>/dev/null || true
  done
}
trap '[ $? = 0 ] || failed' EXIT

# run PAGE: runs every line of the blocks that name no language, and copies what `setup write` says.
# Examples that this walk must not run are in `sh` blocks.
run() {
  local command from commands
  mapfile -t commands < <(awk '/^```/ { inside = !inside; shown = inside && $0 == "```"; next } shown' "$docs/$1")
  for command in "${commands[@]}"; do
    echo "\$ $command"
    from=$SECONDS
    case $command in
      # The page says that this is refused for some seconds.
      *"members remove"*) within 20 "$command" eval "$command" ;;
      *) eval "$command" >"$work/said" || { cat "$work/said"; echo "failed: $command"; exit 1; } ;;
    esac
    head -n 30 "$work/said"
    echo "($((SECONDS - from)) s)"
    [ "${command#*setup write}" = "$command" ] || cp "$work/said" "$work/written"
  done
  echo "$1: ${#commands[@]} commands"
  [ "${#commands[@]}" -le 12 ]
}

cd desk
run first-cluster.md

# A person signs in to the application, which validates the ticket at another node.
password=$(sed -n 's/.* with the password //p' "$work/written")
visit() {
  curl -sS --max-time 10 --cacert cluster/authority/http-ca.pem --resolve sso.example.org:443:10.0.0.10 \
    -b "$work/jar" -c "$work/jar" "$@"
}
login="https://sso.example.org/cas/login?service=https://app.example.org/"
execution=$(visit "$login" | sed -n 's/.*name="execution"[^>]*value="\([^"]*\)".*/\1/p')
location=$(visit -o /dev/null -w '%{redirect_url}' --data-urlencode "username=testuser" --data-urlencode "password=$password" \
  --data-urlencode "execution=$execution" --data-urlencode "_eventId=submit" "$login")
echo "signed in; the browser goes to ${location%%ST-*}..."
answer=$(visit "https://sso.example.org/cas/p3/serviceValidate?service=https://app.example.org/&ticket=${location##*ticket=}")
grep -q '<cas:user>testuser</cas:user>' <<<"$answer" || { echo "$answer"; exit 1; }
echo "the application knows testuser"
# Who is not in the plan reads no metrics.
[ "$(on 10.0.0.10 "curl -s -o /dev/null -w '%{http_code}' http://10.0.0.1:8444/metrics")" = 403 ]

# A run that fails has put the new program in place, and the next one starts it.
on 10.0.0.1 'printf x >>cas1/castor; echo "[nonsense]" >>/etc/castor/castor.toml'
if on 10.0.0.1 cas1/install; then echo "a wrong configuration was taken"; exit 1; fi
on 10.0.0.1 'sed -i /nonsense/d /etc/castor/castor.toml'
# The keys of another cluster are not taken unasked.
bin/castor pki init --cluster other --dir "$work/other" >"$work/said"
on 10.0.0.1 'cp cas1/pki/ca.pem ours; cat >cas1/pki/ca.pem' <"$work/other/ca.pem"
if on 10.0.0.1 cas1/install >"$work/said" 2>&1; then echo "another authority was taken"; exit 1; fi
grep -q 'with another CA' "$work/said"
on 10.0.0.1 'mv ours cas1/pki/ca.pem'
# It keeps what somebody changed on the host, and says so.
on 10.0.0.1 'echo "# mine" >>/etc/castor/users.toml'
# And what is gone from the archive goes from the host.
on 10.0.0.1 "sed -i '/^services/d' cas1/files"
on 10.0.0.1 cas1/install | tee "$work/again"
on 10.0.0.1 'cmp "/proc/$(pgrep -o -x castor)/exe" /usr/local/bin/castor'
grep -q 'kept /etc/castor/users.toml' "$work/again"
grep -q 'removed /etc/castor/services/' "$work/again"
on 10.0.0.1 'tail -n 1 /etc/castor/users.toml' | grep -qx '# mine'

# Somebody had the proxy's key signed by another authority: a new pair does not part the two.
on 10.0.0.10 'echo "# mine" >>/etc/nginx/tls/front.pem'
for file in pem key; do on 10.0.0.10 "cat >proxy/tls/front.$file" <"cluster/authority/cas1/http.$file"; done
on 10.0.0.10 'cp /etc/nginx/tls/front.key before && proxy/install && cmp before /etc/nginx/tls/front.key'
on 10.0.0.10 'proxy/install --replace && cmp before /etc/nginx/tls/front.key.old && cmp proxy/tls/front.key /etc/nginx/tls/front.key'

# A host may have the package already, which starts nothing. Then `install` uses its program.
package() { on 10.0.0.4 "$1" >"$work/said" 2>&1 || { cat "$work/said"; echo "failed: $1"; exit 1; }; }
package 'cat >castor.deb && dpkg --no-triggers -i castor.deb' <"$work/packed/$archive.deb"
package '! pgrep -x castor && [ "$(stat -c %U:%G:%a /etc/castor/pki)" = root:castor:750 ]'

# Somebody has connected a directory, which nobody asks here, and changed the keys.
for host in 1 2 3; do
  on 10.0.0.$host 'echo secret >/etc/castor/ldap-password && chgrp castor /etc/castor/ldap-password && chmod 640 /etc/castor/ldap-password
    cat >>/etc/castor/castor.toml' <<'T'

[[authn.ldap]]
urls = ["ldap://127.0.0.1"]
bind_dn = "cn=castor"
bind_password_file = "/etc/castor/ldap-password"
base = "dc=example,dc=org"
T
  on 10.0.0.$host 'systemctl restart castor'
  within 30 "cas$host" on 10.0.0.$host 'castor status'
done
on 10.0.0.1 'castor keys rotate'

# A fourth node comes and the third one goes, by the other page.
echo 'cas4 = "10.0.0.4"' >>cluster.toml
# First its firewall rule is forgotten.
on 10.0.0.1 'castor setup export' | bin/castor setup write cluster.toml --from - >"$work/said"
on 10.0.0.4 'ip route add blackhole 10.0.0.0/30'
if on 10.0.0.4 'tar -xf - && cas4/install' <cluster/cas4.tar >"$work/said" 2>&1; then echo "a lone node was installed"; exit 1; fi
grep -q 'cannot reach any other node' "$work/said"
on 10.0.0.4 'systemctl stop castor && ip route del blackhole 10.0.0.0/30'
run cluster.md
within 20 "a cluster without cas3" on 10.0.0.4 'castor status'
# It has what somebody wrote on the others.
on 10.0.0.4 'grep -q "^bind_dn" /etc/castor/castor.toml && cmp /etc/castor/ldap-password - && castor status' <<<secret >"$work/said"
if grep '^differs.*settings' "$work/said"; then exit 1; fi
# After its next start it would report the removed node as an unreachable seed.
on 10.0.0.4 "sed -i 's/\"10.0.0.3:8445\", *//' /etc/castor/castor.toml"

# An upgrade leaves the node alone, a removal what it had, and a purge its keys.
package '[ ! -e /usr/local/bin/castor ] && [ ! -e /etc/systemd/system/castor.service ] && pgrep -x castor >before'
package 'dpkg --no-triggers -i castor.deb'
grep -q 'keeps its old program until you restart it' "$work/said"
package 'pgrep -x castor | cmp - before && castor status'
package 'dpkg --no-triggers --remove castor'
package '! pgrep -x castor && [ ! -e /usr/bin/castor ] && [ -e /etc/castor/castor.toml ] && [ -e /var/log/castor/audit.log ]'
package 'cp -a /etc/castor kept && dpkg --no-triggers --purge castor'
grep -q 'kept .* in /etc/castor/pki' "$work/said"
package '[ "$(ls /etc/castor)" = pki ] && [ -e /etc/castor/pki/node.key ] && [ ! -e /var/log/castor ] && [ ! -e /var/lib/castor ]'

# So does the .rpm. The packages of this system, which rpm does not know, have what it needs.
package 'cat >castor.rpm && rpm -i --nodeps castor.rpm && cp -a kept/. /etc/castor && ! pgrep -x castor' <"$work/packed/$archive.rpm"
package 'systemctl start castor'
within 20 "the node of the .rpm" on 10.0.0.4 'castor status'
package 'pgrep -x castor >before && rpm -U --nodeps --replacepkgs castor.rpm && pgrep -x castor | cmp - before'
package 'rpm -e castor && ! pgrep -x castor && [ ! -e /usr/bin/castor ] && [ -e /etc/castor/pki/node.key ]'
echo "both packages were installed, upgraded and removed"

# A host with nothing but the package joins by a token, and leaves when it stops.
mkdir common
awk '/^```/ { if (shown) exit; shown = $0 == "```toml"; next } shown' "$docs/cluster.md" >common/castor.toml
for file in users.toml pki/http.pem pki/http.key; do on 10.0.0.4 "cat /etc/castor/$file" >"common/${file#pki/}"; done
eval "$(grep '^bin/castor token new' "$docs/cluster.md")"
for host in 1 2; do on 10.0.0.$host 'castor join --trust-only' <token; done
package 'rm -r /etc/castor /var/lib/castor && rpm -i --nodeps castor.rpm'
package "$(grep '^castor join' "$docs/cluster.md" | sed 's/ < token//')" <token
within 30 "the node of the token" on 10.0.0.1 'castor members list | grep "^cas4 .*ready"'
package 'systemctl stop castor'
within 20 "a cluster without cas4" on 10.0.0.1 '! castor members list | grep "^cas4 "'
echo "a host joined by a token, and left"

# A host moves to another cluster, and keeps the old state with its keys.
bin/castor setup write cluster.toml --dir other >/dev/null
on 10.0.0.1 'systemctl stop castor'
on 10.0.0.2 'tar -xf - && cas2/install --replace' <other/cas2.tar
on 10.0.0.2 'ls /var/lib/castor/replaced.*/documents /var/lib/castor/replaced.*/pki/keyring'
