services:
  db:
    image: mysql:8.4
    restart: always
    environment:
      MYSQL_DATABASE: my_shop
      MYSQL_USER: shop
      MYSQL_PASSWORD: ${DB_PASSWORD}
      MYSQL_ROOT_PASSWORD: root-${DB_PASSWORD}
    volumes:
      - db:/var/lib/mysql
      - ./initdb:/docker-entrypoint-initdb.d:ro
    healthcheck:
      test: mysqladmin ping -h 127.0.0.1
      interval: 5s
      start_period: 5m
volumes:
  db:
