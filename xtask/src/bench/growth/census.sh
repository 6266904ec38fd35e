# Prints what skep holds on this lab host: a name and a number on each line.
processes=$(pgrep -f '^[^ ]+ (daemon --|companion |supervisor )' | sed 's|^|/proc/|')
data_root=$(docker info -f '{{.DockerRootDir}}')
for process in $processes; do cat "$process/status"; done |
    awk '/^RssAnon/ { kib += $2 } /^Threads/ { threads += $2 } END { print "mib", kib / 1024; print "threads", threads }'
echo open_files "$(for process in $processes; do ls "$process/fd"; done | wc -l)"
echo tasks "$(docker ps -q | wc -l)"
echo mounts "$(wc -l </proc/self/mountinfo)"
echo links "$(ip -o link | wc -l)"
echo rules "$(nft list ruleset | wc -l)"
# All lab hosts count the same ones.
echo cgroups "$(find /sys/fs/cgroup -type d -path '*skep*' 2>/dev/null | wc -l)"
echo run_files "$(find /run/ -xdev 2>/dev/null | wc -l)"
echo disk_mib "$(du -smx "$data_root" 2>/dev/null | cut -f1)"
