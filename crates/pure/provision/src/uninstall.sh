# shellcheck shell=sh
# Removes skep's program and its files, however they were installed. The data in /var/lib/skep stays.
if dpkg-query -s skep 2>/dev/null | grep -q '^Status:.* installed'; then
    DEBIAN_FRONTEND=noninteractive apt-get -qy -o DPkg::Lock::Timeout=600 remove skep || dpkg -r skep
elif rpm -q skep >/dev/null 2>&1; then
    rpm -e skep
fi
cd /usr/local || exit
rm -rf bin/skep bin/.skep.old share/doc/skep share/man/man1/skep.1* share/man/man1/skep-* \
    lib/systemd/system/skep.service lib/systemd/system/skep.socket lib/systemd/system-generators/skep-docker-names \
    share/bash-completion/completions/skep share/zsh/site-functions/_skep share/fish/vendor_completions.d/skep.fish
systemctl daemon-reload || true
