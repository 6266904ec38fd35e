# An application in the network of a VPN client, for which busybox stands in. See docs/reference/tasks.md.
#
#   skep deploy -f vpn.yaml -p app
services:
  vpn:
    image: busybox
    init: true
    command: sh -c 'echo nameserver 192.0.2.53 >/etc/resolv.conf; touch /connected; exec sleep 1d'
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    healthcheck: { test: test -e /connected }
    ports: ["8080:80"]

  web:
    image: busybox
    init: true
    command: httpd -f -h /site
    network_mode: service:vpn
    depends_on:
      vpn: { condition: service_healthy }
    volumes: ["site:/site"]
    pre_start:
      - command: sh -c 'echo prepared >>/site/index.html'
    post_start:
      - command: sh -c 'echo started >>/site/index.html'
    pre_stop:
      - command: sh -c 'echo stopping >>/site/index.html'

volumes:
  site:
