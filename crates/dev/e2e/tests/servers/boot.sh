# shellcheck shell=sh
# boot.sh DISK LAPTOP DOCKERD: makes a lab's host a bare server with sshd, and starts its enabled units.
# Its /etc, /usr and /var/lib are its own, and are kept in the folder DISK.
disk=$1 laptop=$2 dockerd=$3
daemon=$(cat /run/skep.pid)
group=$(tr '\0' '\n' <"/proc/$daemon/cmdline" | grep -A1 -x -- --cgroup-parent | tail -n 1)
kill "$daemon"
while [ -e "/proc/$daemon" ]; do sleep 0.05; done
"$SKEP" teardown --data-root "${disk%/*}/data" --cgroup-parent "$group"
rm -f /run/docker.sock

mkdir -p "$disk/etc" "$disk/etc.work" "$disk/usr" "$disk/usr.work" "$disk/lib/dpkg" /run/sshd /run/systemd/system
cp /etc/hosts /etc/hostname /etc/resolv.conf "$disk/etc"
for folder in etc usr; do
    mount -t overlay -o "lowerdir=/$folder,upperdir=$disk/$folder,workdir=$disk/$folder.work" overlay /$folder
done
mount --bind "$disk/lib" /var/lib
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
if [ ! -d /etc/units ]; then
    rm -rf /usr/bin/skep /usr/local/bin/skep /etc/skep /etc/docker /etc/ufw /usr/bin/systemctl
    mkdir -p /etc/units /etc/docker /etc/sudoers.d
    install "$laptop/systemctl" /usr/bin/systemctl
    echo "$dockerd/usr/sbin:$dockerd/usr/bin" >/etc/units/path
    echo "{\"cgroup-parent\": \"$group\"}" >/etc/docker/daemon.json
    groupadd -rf docker
    useradd -lm -d /usr/home -p '*' deploy
    sed -i 's#^root:.*#root:*:0:0::/usr/home:/bin/sh#' /etc/passwd
    usermod -p '*' root
    echo 'deploy ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/deploy
    install -m 644 "$laptop/key.pub" /etc/ssh/keys
fi
/usr/sbin/sshd -f /dev/null -h "$laptop/key" -o AuthorizedKeysFile=/etc/ssh/keys -o PasswordAuthentication=no \
    -o KbdInteractiveAuthentication=no
for unit in docker skep; do
    if systemctl is-enabled $unit.service; then systemctl start $unit.service; fi
done
