# Migrate the database at each start, as the public image does.
set -e
bundle exec rake db:migrate
exec bundle exec puma --port 3000
