# A web server with an init container, a sidecar and a readiness probe. See docs/reference/tasks.md.
#
#   docker stack deploy -c sidecar.yaml app      or:      skep deploy -f sidecar.yaml -p app
version: "3.8"
services:
  web:
    image: busybox
    init: true
    command: httpd -f -h /site
    ports: ["8080:80"]
    deploy:
      replicas: 2
      update_config: { order: start-first, failure_action: rollback, monitor: 2s }
      labels:
        skep.init: render
        skep.sidecars: clock
        skep.share: /site
        skep.probe.readiness: http://:80/index.html
        skep.probe.readiness.timing: interval=500ms,timeout=5s,failures=1

  # These two are templates: they run only in the tasks of web.
  render:
    image: busybox
    command: sh -c 'echo "Hello from $$HOSTNAME" >/site/index.html'
    deploy: { replicas: 0 }
  clock:
    image: busybox
    init: true
    command: sh -c 'while :; do date >/site/time; sleep 1; done'
    deploy: { replicas: 0 }
