"""Small utilities that every package may use. They know nothing of znodes or of the protocol.

abridging    long lists in messages, cut down to their first few items
alarm        a sleep that another task can end early
background   blocking calls in a thread, for code that cannot await
caches       a bound for a dict that serves as a cache
checksum     CRC-32
child_python the environment for a child process that imports zkstore
clock        monotonic time and Unix time, in milliseconds
decoding     text files in any Unicode encoding
descendants  finding and signalling all processes below one process
durations    durations with units, as text
exception_groups the errors inside nested groups
failpoints   named places at which tests inject crashes, delays and errors
file_status  whether a path exists, with an error where that is unknown
gssapi       Kerberos, through the system's library
ipv6_zones   IPv6 addresses that name an interface
log_throttle a limit on repeated log lines
packing      msgpack on the write path
peer_failures the kinds of failure to reach another server
pinned_modules imports that still work after an upgrade has replaced the files
progress     progress reports with their figures
sizes        numbers of bytes with units, as text
slicing      long work in short steps, between which other threads run
summary      a metric with quantiles, in bounded space
system       everything that differs between Linux, macOS and Python builds
"""
