require_relative "config/environment"

# The settings that an administrator would make after the first start.
if Redmine::DefaultData::Loader.no_data?
  Redmine::DefaultData::Loader.load("en")
  Setting.rest_api_enabled = "1"
  User.update_all(must_change_passwd: false)
end

map("/version") { run ->(_request) { [200, {}, [Redmine::VERSION.to_s]] } }
run Rails.application
