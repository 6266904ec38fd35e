# shellcheck shell=sh
# Prints the facts that host.rs reads. It runs as the user of SSH, and changes nothing.
PATH=$PATH:/usr/sbin:/sbin:/usr/local/bin
has() { command -v "$1" >/dev/null; }
fact() { echo "skep-fact $*"; }
fact system "$(uname -s)"
fact architecture "$(uname -m)"
fact hostname "$(uname -n)"
fact user "$(id -un)"
if [ "$(id -u)" = 0 ]; then
    fact rights root
elif sudo -kn true 2>/dev/null; then
    fact rights sudo
elif has sudo; then
    fact rights password
fi
id -Gn | grep -qw docker && fact group docker
[ -d /run/systemd/system ] && fact init systemd
if has dpkg; then fact packages deb; elif has rpm2archive; then fact packages rpm; fi
# A package whose installation has failed or was interrupted is installed again.
if has skep && ! dpkg-query -s skep 2>/dev/null | grep -Eq '^Status:.* (half-|unpacked)'; then
    fact program "$(command -v skep)"
    skep provision --help >/dev/null 2>&1 && fact can provision
fi
systemctl -q is-enabled skep.service 2>/dev/null && fact enabled skep
grep -qsx dockerd /proc/[0-9]*/comm && fact running dockerd
if ! systemctl show -p Id docker.service 2>/dev/null | grep -q skep; then
    systemctl -q is-active docker.service 2>/dev/null && fact active docker
    systemctl -q is-enabled docker.service docker.socket 2>/dev/null && fact enabled docker
fi
grep -qsx ENABLED=yes /etc/ufw/ufw.conf && has ufw && fact firewall ufw
systemctl -q is-active firewalld 2>/dev/null && fact firewall firewalld
ss -Hltn 'sport = 80 or sport = 443' | grep -q . && fact serves web
fact free "$(df -Pk /var/lib | awk 'NR == 2 { print $4 }')"
fact client "$(echo "$SSH_CONNECTION" | cut -d' ' -f1)"
fact reached "$(echo "$SSH_CONNECTION" | cut -d' ' -f3)"
dmi=/sys/class/dmi/id
fact firmware "$(cat $dmi/sys_vendor $dmi/product_name $dmi/bios_version $dmi/chassis_asset_tag 2>/dev/null | tr '\n' ' ')"
ip -4 -o address show scope global | awk '{ print "skep-fact address", $4, $2 }'
