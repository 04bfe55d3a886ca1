"""Single sign-on with LDAP and OpenID Connect, and the accounts linked to them."""
