services:
  web: {image: a, links: [db, "db:database", redis], external_links: [other_1, "other_2:mysql"]}
  db: {image: b}
  redis: {image: c}
