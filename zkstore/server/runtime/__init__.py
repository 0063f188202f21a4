"""The server's interface to the machine that it runs on. This package imports nothing else from `server`.

memory, descriptors   the limits on memory and on open files, and how the server divides them
cgroups               the process's control groups
start_memory          the warning that a starting server may exceed its memory limit
network_interfaces    which local interfaces a host name stands for
hosts_file            the last good addresses of host names, for a start without name servers
logs                  log output, as text or JSON
output                stdout and stderr that never block
report_thread         the one thread that computes reports beside the event loop
work_meter            the processor time that a request costs in worker threads
systemd, pid1         running as a systemd unit, and as a container's first process
"""
