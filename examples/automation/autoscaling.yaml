# Sleeps while nobody asks, and grows with its requests. See docs/reference/automation.md.
services:
  web:
    image: skep/whoami
    labels:
      skep.http: http://web.test
      skep.scale: 0..10
      skep.scale.requests: "20"
      skep.scale.cooldown: 5m
      skep.scale.ignore: Path(`/health`)
