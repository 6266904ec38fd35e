services:
  db:
    image: postgis/postgis:17-3.5
    restart: always
    environment:
      POSTGRES_DB: maps
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U postgres
      interval: 5s
      start_period: 5m
volumes:
  db:
