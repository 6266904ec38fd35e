services:
  broker:
    image: rabbitmq:4-management
    restart: always
    environment:
      RABBITMQ_DEFAULT_USER: bee
      RABBITMQ_DEFAULT_PASS: honey
    ports: ["5672:5672", "15672:15672"]
    healthcheck:
      test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/5672 && </dev/tcp/127.0.0.1/15672"]
      start_period: 2m
      start_interval: 1s
    volumes: ["data:/var/lib/rabbitmq"]
volumes:
  data:
