production:
  adapter: postgresql
  host: db
  database: redmine
  username: redmine
  password: <%= File.read("/run/secrets/db_password") if File.exist?("/run/secrets/db_password") %>
