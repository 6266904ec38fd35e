services:
  db:
    image: postgres:17
    restart: always
    command: [-c, wal_level=logical, -c, shared_preload_libraries=pg_stat_statements]
    environment:
      POSTGRES_USER: supabase_admin
      POSTGRES_DB: postgres
      POSTGRES_PASSWORD: ${DB_PASSWORD}
      API_LOGIN: known-to-the-api
    volumes:
      - db:/var/lib/postgresql/data
      - ./initdb:/docker-entrypoint-initdb.d:ro
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U postgres
      interval: 5s
      start_period: 5m
volumes:
  db:
