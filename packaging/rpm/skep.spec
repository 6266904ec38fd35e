# Wraps the tree that `cargo xtask dist` has laid out; it is not built from source here.
Name: skep
Version: %{release_version}
Release: 1
Summary: Docker Swarm as one program with its own container engine
License: Apache-2.0
URL: https://example.invalid/skep
Recommends: ca-certificates
Recommends: docker-cli
Recommends: git-core
Recommends: openssh-clients
AutoReqProv: no
%global __os_install_post %{nil}
%global debug_package %{nil}

%description
skep serves the Docker Engine API, so that the stock docker command, compose
and every Docker SDK drive it, on one host or on a swarm of them. Containers
run on while it is upgraded.

%install
cp -r %{tree}/usr %{buildroot}/usr

%files
/usr/bin/skep
/usr/lib/systemd/system/*
/usr/lib/systemd/system-generators/skep-docker-names
/usr/share/bash-completion/completions/skep
/usr/share/zsh/site-functions/_skep
/usr/share/fish/vendor_completions.d/skep.fish
/usr/share/man/man1/*
/usr/share/doc/skep

%post
@FUNCTIONS@
getent group docker > /dev/null || groupadd --system docker
has_systemd || exit 0
systemctl daemon-reload
# Fedora and its kin start no service of a package that is new.
if [ "$1" = 1 ]; then
    echo "To start skep: systemctl enable --now skep.socket skep.service"
else
    systemctl try-restart skep.service || true
fi

%preun
@FUNCTIONS@
# 0: it is removed, not upgraded.
[ "$1" = 0 ] || exit 0
take_down
systemctl --quiet disable skep.socket skep.service || true

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true
