# A new version first gets a tenth of the requests for ten minutes. See docs/reference/automation.md.
services:
  web:
    image: skep/whoami
    environment: {NAME: one}
    deploy: {replicas: 2}
    labels:
      skep.http: http://web.test
      skep.canary: 10%,10m
