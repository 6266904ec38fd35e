services:
  broker:
    image: rabbitmq:4-management
    restart: always
    environment:
      RABBITMQ_DEFAULT_USER: bee
      RABBITMQ_DEFAULT_PASS: honey
    ports: ["5672:5672", "15672:15672"]
    volumes: ["data:/var/lib/rabbitmq"]
volumes:
  data:
