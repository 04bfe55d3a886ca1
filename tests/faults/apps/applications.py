"""How a user installs each application, logs in, writes, and finds the writes again.

A write has two parts that must both survive: a database row and an uploaded file.
"""

import itertools
import re

PASSWORD = "ahoy-ahoy-7"  # also in the entrypoints


class Application:
    name = ""  # of the Compose project and its directories in `packages/` and `projects/`
    servers = ()  # images of scripts/offline-images
    suites = ()  # the Debian releases that each get a packages image, if there are several
    slow_release = ""  # a release after "2" whose migration takes 90 seconds
    failure = "answers with status 500"  # what `up` must say about the broken release
    unreverted_volume = ""  # which `rollback --with-data` must report as unchanged

    def __init__(self, browser):
        self.browser = browser

    def log_in(self):
        """Complete the installation and log in. The session must last through all steps."""
        raise NotImplementedError

    def write(self, name):
        """Return once the application has acknowledged the write."""
        raise NotImplementedError

    def list_writes(self):
        """Return the URL of each write's file, by the write's name."""
        raise NotImplementedError

    def check_other_services(self):
        """Check the parts of the application that a write does not use."""


class WordPress(Application):
    name = "wordpress"
    servers = ("mariadb",)
    unreverted_volume = "wordpress_db"

    def log_in(self):
        account = {"user_name": "ann", "admin_email": "ann@wordpress.test", "pw_weak": "on"}
        account |= {"admin_password": PASSWORD, "admin_password2": PASSWORD}
        self.browser.post_form("/wp-admin/install.php?step=2", {"weblog_title": "Blog", **account})
        self.browser.post_form("/wp-login.php", {"log": "ann", "pwd": PASSWORD}, expect=302)
        self._nonce = self.browser.get("/wp-admin/admin-ajax.php?action=rest-nonce")

    def write(self, name):
        headers = {"X-WP-Nonce": self._nonce}
        self.browser.upload("/?rest_route=/wp/v2/media", "file", name, headers=headers, expect=201)

    def list_writes(self):
        urls = {}
        query = "/?rest_route=/wp/v2/media&_fields=title,source_url&orderby=id&order=asc"
        for offset in itertools.count(step=100):
            files = self.browser.get_json(f"{query}&per_page=100&offset={offset}")
            urls |= {file["title"]["rendered"]: file["source_url"] for file in files}
            if len(files) < 100:
                break
        return urls


class Gitea(Application):
    name = "gitea"
    failure = "exited with status 1"

    def log_in(self):
        self.browser.get("/user/login")
        self._submit("/user/login", {"user_name": "ann", "password": PASSWORD}, expect=303)
        self.browser.get("/repo/create")
        repository = {"uid": 1, "repo_name": "notes", "auto_init": "on", "readme": "Default"}
        self._submit("/repo/create", repository, expect=303)

    def write(self, name):
        headers = {"X-Csrf-Token": self.browser.cookies["_csrf"]}
        file = self.browser.upload("/ann/notes/issues/attachments", "file", name, headers=headers)
        response = self._submit("/ann/notes/issues/new", {"title": name, "files": file["uuid"]})
        assert re.search(r"/issues/\d+", response), response

    def list_writes(self):
        urls = {}
        for page in itertools.count(1):
            issues = self.browser.get_json(f"/api/v1/repos/ann/notes/issues?limit=50&page={page}")
            if not issues:
                break
            for issue in issues:
                for file in issue["assets"]:
                    urls[issue["title"]] = file["browser_download_url"]
        return urls

    def check_other_services(self):
        assert "notes" in self.browser.get("/ann/notes/raw/branch/main/README.md")

    def _submit(self, url, fields, *, expect=200):
        fields = {"_csrf": self.browser.cookies["_csrf"], **fields}
        return self.browser.post_form(url, fields, expect=expect)


class Wagtail(Application):
    name = "wagtail"
    servers = ("postgres", "redis")
    slow_release = "3"

    def log_in(self):
        self.browser.get("/admin/login/")
        fields = {"username": "ann", "password": PASSWORD}
        fields["csrfmiddlewaretoken"] = self.browser.cookies["csrftoken"]
        self.browser.post_form("/admin/login/", fields, expect=302)

    def write(self, name):
        headers = {"X-CSRFToken": self.browser.cookies["csrftoken"]}
        url = "/admin/documents/multiple/add/"
        response = self.browser.upload(url, "files[]", name, headers=headers)
        assert response["success"], response

    def list_writes(self):
        documents = self.browser.get_json("/documents.json")
        return {title.removesuffix(".txt"): url for title, url in documents.items()}

    def check_other_services(self):
        assert self.browser.get("/task").startswith("write"), "the Celery worker has no document"


APPLICATIONS = {application.name: application for application in (WordPress, Gitea, Wagtail)}
