"""Small utilities that every package may use. They know nothing of znodes or of the protocol.

checksum     CRC-32
clock        monotonic time and Unix time, in milliseconds
decoding     text files in any Unicode encoding
failpoints   named places at which tests inject crashes, delays and errors
gssapi       Kerberos, through the system's library
ipv6_zones   IPv6 addresses that name an interface
log_throttle a limit on repeated log lines
slicing      long work in short steps, between which other threads run
summary      a metric with quantiles, in bounded space
system       everything that differs between Linux, macOS and Python builds
"""
