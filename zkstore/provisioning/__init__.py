"""Writes the files of a secured ensemble, for `zkstore init`. It contacts no machine.

inventory      which servers and clients the ensemble has, and which names are valid
certificates   the certificate authority
server_files   a server's folder, or the Secret for Kubernetes; `files/` has the units and scripts
client_files   a client's folder
folder         the operator's folder, which holds all of these
"""
