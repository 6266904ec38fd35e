# For three nodes. See docs/reference/automation.md.
services:
  web:
    image: skep/whoami
    deploy: {replicas: 9}
    labels:
      skep.http: http://web.test
      skep.rebalance: 5m
  api:
    image: skep/whoami
  cache:
    image: skep/whoami
    labels: {skep.place.with: api}
  batch:
    image: skep/whoami
    labels: {skep.place.apart: api}
