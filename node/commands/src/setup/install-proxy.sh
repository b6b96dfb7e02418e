if ! command -v nginx >/dev/null; then
  command -v apt-get >/dev/null || fail "install nginx, then run this again"
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends nginx
fi
install -d -o root -g root -m 0700 /etc/nginx/tls
sums=/etc/nginx/tls/.installed

for file in tls/*; do
  put "$file" "/etc/nginx/$file" root:root 0600
done
# A kernel without IPv6 refuses the address.
[ -e /proc/net/if_inet6 ] || sed -i '/listen \[::\]/d' nginx.conf
nginx -t -q -c "$PWD/nginx.conf" || fail "nginx was not changed, because it rejects this configuration"
if [ ! -e /etc/nginx/nginx.conf.before-castor ] && [ -e /etc/nginx/nginx.conf ] && ! grep -q "  /etc/nginx/nginx.conf" "$sums"; then
  mv /etc/nginx/nginx.conf /etc/nginx/nginx.conf.before-castor
  say "moved /etc/nginx/nginx.conf to /etc/nginx/nginx.conf.before-castor"
fi
put nginx.conf /etc/nginx/nginx.conf root:root 0644
systemctl enable --quiet nginx
systemctl reload-or-restart nginx || fail "nginx does not start; see: journalctl -u nginx"
say "ready"
