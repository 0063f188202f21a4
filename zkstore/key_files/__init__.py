"""Reads certificates and private keys, for the server, the commands and the client alike.

key_stores       reads PEM, DER, PKCS12, JKS and JCEKS files
pem              normalises PEM text
client_context   builds the TLS context of a client from such files
"""
