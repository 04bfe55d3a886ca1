FROM redmine-packages:bookworm
WORKDIR /usr/share/redmine
ENV RAILS_ENV=production REDMINE_INSTANCE=default
COPY database.yml /etc/redmine/default/
RUN echo 'gem "puma"' >Gemfile.local && bundle install --local --quiet
COPY config.ru release ./
EXPOSE 3000
CMD ["bundle", "exec", "puma", "--port", "3000"]
