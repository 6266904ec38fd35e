# Writes a report every night. See docs/reference/automation.md.
services:
  report:
    image: busybox
    command: [sh, -c, "date >>/data/log && echo reports so far: $$(wc -l </data/log)"]
    volumes: ["data:/data"]
    labels:
      skep.cron: "30 2 * * *"
      skep.cron.zone: Europe/Berlin
      skep.cron.timeout: 10m
volumes:
  data:
