# shellcheck shell=sh disable=SC2016
# Runs its arguments as the root of a user namespace that has the host's interface, like an unprivileged LXC guest.
ADDRESS=$(ip -4 -o address show eth0 | awk '{ print $4 }')
export ADDRESS
mkfifo /run/made /run/mapped
inside='ip link set lo up; ip address add $ADDRESS dev eth0; ip link set eth0 up; exec "$@"'
unshare --user --net sh -ec 'echo >/run/made; cat /run/mapped; exec "$@"' - \
    unshare --mount --uts --ipc --pid --kill-child --mount-proc sh -ec "$inside" - "$@" &
cat /run/made
echo 0 0 65536 | tee /proc/$!/uid_map /proc/$!/gid_map
ip link set eth0 netns $!
echo >/run/mapped
wait
