"""Authentication of clients, of other servers and of the server's owner.

authentication    loads the certificates, schemes and SASL users that a `Config` names
sasl_users        the SASL users file; `jaas` parses Java's format for it
kerberos          logins with a Kerberos ticket
digest_users      which digest logins are named by an ACL, and so are not made up
owner_token       the token that authenticates the server's owner
peer_access       which servers may connect to the peer port
"""
