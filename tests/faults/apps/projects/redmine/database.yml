production:
  adapter: postgresql
  host: db
  database: redmine
  username: redmine
  password: secret
