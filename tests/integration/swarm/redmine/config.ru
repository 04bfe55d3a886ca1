require_relative "config/environment"

Redmine::DefaultData::Loader.load("en") if Redmine::DefaultData::Loader.no_data?
Setting.rest_api_enabled = "1"
User.update_all(must_change_passwd: false)

release = File.read("release")
map("/release") { run ->(_request) { [200, {}, [release]] } }
run release == "broken" ? ->(_request) { [500, {}, []] } : Rails.application
