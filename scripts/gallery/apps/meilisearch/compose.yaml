services:
  search:
    image: getmeili/meilisearch:v1.5
    restart: always
    init: true
    environment:
      MEILI_MASTER_KEY: ${MASTER_KEY}
      MEILI_NO_ANALYTICS: "true"
    ports: ["7700:7700"]
    volumes: ["data:/meili_data"]
volumes:
  data:
