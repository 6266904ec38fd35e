services:
  web:
    build: .
    init: true
    restart: always
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: "${DB_PASSWORD:?}", PGCONNECT_TIMEOUT: "10"}
    depends_on: [db]
    labels: {skep.http: "http://shop.test", skep.http.port: "80"}
  db:
    image: postgres:17
    pull_policy: never
    restart: always
    environment: {POSTGRES_PASSWORD: "${DB_PASSWORD:?}"}
    volumes: ["data:/var/lib/postgresql/data"]
volumes: {data: }
