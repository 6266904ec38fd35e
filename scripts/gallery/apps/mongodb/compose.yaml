services:
  db:
    image: mongo:8.0
    restart: always
    environment:
      MONGO_INITDB_ROOT_USERNAME: root
      MONGO_INITDB_ROOT_PASSWORD: ${DB_PASSWORD}
    ports: ["27017:27017"]
    volumes: ["data:/data/db"]
volumes:
  data:
