"""Single sign-on: LDAP directories and OpenID Connect providers, and the accounts of their
people.
"""
