ARG SUITE=bookworm
FROM redmine-packages:$SUITE
WORKDIR /usr/share/redmine
ENV RAILS_ENV=production REDMINE_INSTANCE=default
COPY database.yml /etc/redmine/default/
COPY entrypoint.sh config.ru ./
RUN echo 'gem "puma"' >Gemfile.local && bundle install --local --quiet
VOLUME /var/lib/redmine/default/files
EXPOSE 3000
CMD ["sh", "entrypoint.sh"]
