"""Writes the files of a secured ensemble, for `zkstore init`. It contacts no machine.

inventory      which servers and clients the ensemble has, and which names are valid
certificates   the certificate authority
keys           the issued and revoked certificates, the ensemble's secret, and the password of the user `super`
wheels         the program, for the servers' folders; `unpack` installs it on a host
server_files   a server's folder, or the Secret for Kubernetes; `files/` has the units and scripts
server_folders keeps the servers' folders up to date; `change_log` numbers their changes
client_files   the folders for a client and for Prometheus
folder         the operator's folder, which holds all the other folders
changes        writes all of a run's files, or none
recovery       rebuilds the operator's folder from the servers' files, if it is lost
"""
