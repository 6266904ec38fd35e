# Labels of docker-volume-backup and Ofelia. See docs/reference/other-tools.md.
services:
  db:
    image: busybox
    command: sleep 1d
    init: true
    volumes: ["data:/data", "dumps:/dumps"]
    labels:
      docker-volume-backup.stop-during-backup: "true"
      docker-volume-backup.archive-pre: sh -c 'echo dump >>/dev/shm/steps; cp /data/rows /dumps'
      docker-volume-backup.archive-post: sh -c 'echo tidy >>/dev/shm/steps; rm -f /dumps/rows'
      docker-volume-backup.copy-post: sh -c 'whoami >>/dev/shm/steps'
      ofelia.enabled: "true"
      ofelia.job-exec.greet.schedule: "@hourly"
      ofelia.job-exec.greet.command: sh -c 'echo $$WORD $$NAME on $$(tty)'
      ofelia.job-exec.greet.environment: '["WORD=hello", "NAME=world"]'
      ofelia.job-exec.greet.tty: "true"
volumes:
  data:
  dumps:
