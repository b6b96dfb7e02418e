getent group castor >/dev/null || groupadd --system castor
getent passwd castor >/dev/null ||
  useradd --system --gid castor --home-dir /nonexistent --no-create-home --shell /usr/sbin/nologin castor
install -d -o root -g castor -m 0750 /etc/castor /etc/castor/pki /etc/castor/services
install -d -o castor -g castor -m 0750 /var/log/castor
sums=/etc/castor/.installed

# With keys from another CA, this node would leave its cluster and serve logins from an empty one. During a CA rotation,
# the new file also contains the old CA. The last line of a certificate identifies it.
authority=/etc/castor/pki/ca.pem
if [ -e "$authority" ] && ! grep -qxF -e "$(grep -v -e '^-' "$authority" | tail -n 1)" pki/ca.pem; then
  [ "$replace" != no ] || fail "this host belongs to a cluster with another CA. Copy that cluster's setup folder next to the plan and write the \
archives again. To move the host to the new cluster, run install --replace"
  # A node refuses the state of another key ring. Keep it with its keys, because it may be the last copy.
  systemctl stop castor 2>/dev/null || true
  if [ -d /var/lib/castor ] && ! grep -owE '[0-9a-f]{8}' pki/keyring | grep -qswFf - /etc/castor/pki/keyring /var/lib/castor/keys; then
    aside=$(mktemp -d /var/lib/castor/replaced.XXXXXX)
    find /var/lib/castor -mindepth 1 -maxdepth 1 ! -name 'replaced.*' ! -name lost+found -exec mv -t "$aside" {} +
    cp -a /etc/castor/pki "$aside/pki"
    echo "moved the state of the old cluster to $aside"
  fi
fi

# Install the listed files, not the whole folder: an earlier archive may have been unpacked here, too.
while IFS= read -r file; do
  install -d -o root -g castor -m 0750 "/etc/castor/$(dirname "$file")"
  put "$file" "/etc/castor/$file" root:castor 0640
done <files
# Remove service definitions that are no longer in the setup folder.
find /etc/castor/services -type f | while IFS= read -r file; do
  if ! grep -qxF "${file#/etc/castor/}" files && untouched "$file"; then
    rm "$file"
    say "removed $file"
  fi
done

program=/usr/local/bin/castor
unit=/etc/systemd/system/castor.service
packaged=/usr/lib/systemd/system/castor.service
if [ -x /usr/bin/castor ] && [ -e "$packaged" ]; then
  # The host has Castor's package: use its binary and its unit. A unit that was changed on this host stays.
  rm -f "$program"
  program=/usr/bin/castor
  if [ -e "$unit" ] && untouched "$unit"; then rm "$unit"; fi
  [ ! -e "$unit" ] || sed -i "s|/usr/local/bin/castor|$program|" "$unit"
  say "uses the packaged binary, $("$program" --version)"
else
  put castor "$program" root:root 0755
  put castor.service "$unit" root:root 0644
fi
put castor.toml /etc/castor/castor.toml root:castor 0640
put 60-castor.conf /etc/sysctl.d/60-castor.conf root:root 0644
sysctl -q -p /etc/sysctl.d/60-castor.conf || say "could not raise the UDP buffer limits"

# As the service's user, who must be able to read all of it.
runuser -u castor -- "$program" config check ||
  fail "the service was not restarted, because its configuration is invalid"
systemctl daemon-reload
systemctl enable --quiet castor
# A running node reloads users, definitions and certificates, but not these files. Record their checksums at each start, because
# a package, or an earlier run that ended before the restart, may have replaced them under a running node. One of the units may be missing.
started=/etc/castor/.started
sha256sum "$program" "$packaged" "$unit" /etc/castor/castor.toml /etc/sysctl.d/60-castor.conf >"$started.tmp" 2>/dev/null || true
if cmp -s "$started.tmp" "$started"; then systemctl start castor; else systemctl restart castor; fi ||
  fail "the service does not start; see: journalctl -u castor"
mv "$started.tmp" "$started"

# A node that was added to a cluster must reach the others.
joined=/etc/castor/.joined
check_joined() {
  status=$("$program" status 2>/dev/null) || true
  if ! echo "$status" | grep -q "^no other node is known"; then
    touch "$joined"
  elif [ -e added ] && [ ! -e "$joined" ] && echo "$status" | grep "^seed " >&2; then
    fail "the node cannot reach any other node. Open 8445/udp between all nodes in both directions, then run this again"
  fi
}

left=120
until "$program" status 2>/dev/null | grep -q "^{{ name }} is ready"; do
  # Hosts are installed one after the other, so waiting here would keep the others down.
  status=$("$program" status --json 2>/dev/null) || true
  if echo "$status" | grep -qE '"blocked": *"journal"|"waiting_for_journals"'; then
    say "not ready: no other node serves, and this one waits to restore the sessions. Start the other nodes now; see: castor status"
    exit
  elif echo "$status" | grep -qE '"reason": *"never_had"'; then
    check_joined
    say "installed. It becomes ready when it has met a ready node, or all nodes of a new cluster; see: castor status"
    exit
  elif echo "$status" | grep -qE '"reason": *"expected"'; then
    check_joined
    say "installed. It becomes ready when it has met a ready node, or after castor backup restore; see: castor status"
    exit
  elif echo "$status" | grep -qE '"blocked": *"documents"'; then
    fail "$("$program" status 2>/dev/null | grep '^waiting: ')"
  fi
  left=$((left - 1))
  [ "$left" -gt 0 ] || fail "the node runs, but is not ready after a minute; see: castor status"
  sleep 0.5
done
check_joined
say "ready"
# What an operator should know at once, such as a setting that the other nodes have and this one lacks.
"$program" status 2>/dev/null | sed -n -E 's/^(degraded:|differs:|sessions pending:|sessions lost:|journal unreadable:|seed) /{{ name }}: &/p'
