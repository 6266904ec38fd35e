# Redis, which keeps its data on disk
# Add your application as a service. It connects to redis://:${REDIS_PASSWORD}@redis.
services:
  redis:
    image: redis:8
    restart: always
    user: redis
    command: [sh, -c, 'exec redis-server --appendonly yes --requirepass "$$(cat /run/secrets/redis_password)"']
    secrets: [redis_password]
    volumes: ["redis:/data"]
    healthcheck:
      test: REDISCLI_AUTH=$$(cat /run/secrets/redis_password) redis-cli ping | grep PONG
      interval: 5s
      start_period: 5m
    labels:
      skep.backup: "@daily"

volumes:
  redis:

secrets:
  redis_password:
    environment: REDIS_PASSWORD
