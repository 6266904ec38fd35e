#!/bin/sh
# Stands in for systemctl on a lab's host, for docker.service and skep.service. The virtual machines have the real one.
verb='' unit='' now=''
for word; do
    case $word in
        --now) now=1 ;;
        -*) ;;
        docker.service | skep.service) unit=${word%.*} ;;
        *) verb=${verb:-$word} ;;
    esac
done
# The test that finds this file restarts the host.
[ "$verb" != reboot ] || exec touch /run/reboot-asked
[ -n "$unit" ] || exit 4
runs() { [ -e "/run/$unit.unit" ] && [ -e "/proc/$(cat "/run/$unit.unit")" ]; }
start() {
    runs && return
    if [ "$unit" = skep ]; then set -- skep daemon; else set -- dockerd --exec-opt native.cgroupdriver=cgroupfs; fi
    cd / || exit
    setsid env -i "PATH=$(cat /etc/units/path):/usr/local/bin:/usr/sbin:/usr/bin" "$@" </dev/null >>"/var/lib/$unit.log" 2>&1 &
    echo $! >"/run/$unit.unit"
}
stop() {
    runs && kill "$(cat "/run/$unit.unit")"
    while runs; do sleep 0.05; done
}
case $verb in
    is-active) runs ;;
    is-enabled) [ -e "/etc/units/$unit" ] ;;
    start) start ;;
    enable) touch "/etc/units/$unit" && if [ -n "$now" ]; then start; fi ;;
    disable) rm -f "/etc/units/$unit" && if [ -n "$now" ]; then stop; fi ;;
esac
