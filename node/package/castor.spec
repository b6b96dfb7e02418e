# Packs the folder `root`, which node/package/build-packages fills; nothing is built here.
Name: castor
Version: %{version}
Release: 1
Summary: SSO server (CAS, SAML 2, OIDC) that is its own cluster
License: MIT OR Apache-2.0
Requires: systemd
Requires(pre): shadow-utils

%description
Castor is an SSO server whose nodes replicate all tickets among themselves. It needs no database.

%install
cp -a %{root}/. %{buildroot}/

%files
%defattr(-,root,root)
/usr/bin/castor
/usr/lib/systemd/system/castor.service
/usr/lib/sysusers.d/castor.conf
/usr/lib/tmpfiles.d/castor.conf
/usr/share/bash-completion/completions/castor
/usr/share/fish/vendor_completions.d/castor.fish
/usr/share/zsh/site-functions/_castor
/usr/share/man/man1/castor*
%doc /usr/share/doc/castor

# rpm before 4.19 does not read sysusers.d.
%pre
getent group castor >/dev/null || groupadd --system castor
getent passwd castor >/dev/null ||
  useradd --system --gid castor --home-dir /nonexistent --no-create-home --shell /sbin/nologin castor

# Starts nothing, and restarts nothing.
%post
systemd-tmpfiles --create castor.conf
[ ! -d /run/systemd/system ] || systemctl daemon-reload

# 0: removed, and not upgraded. Where /usr/local/bin has a program, the service runs that one.
%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ] && [ ! -e /usr/local/bin/castor ]; then
  systemctl disable --quiet --now castor
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload
