# Takes each release of version 1 at night, three days after it came. See docs/reference/images.md.
services:
  app:
    image: registry.example.com/app:1.4.0
    restart: always
    labels:
      skep.image.update: "0 4 * * *"
      skep.image.min-age: 3d
      skep.image.tags: ^1.4
