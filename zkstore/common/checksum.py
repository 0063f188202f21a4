"""The CRC-32 function for segments, records, backups and files.

It is on hot paths: a setData computes three CRCs, and recovery computes one for every znode. The `isal` library uses
the CPU's own instructions, and is several times faster than zlib. Both give the same result, so files are portable
between machines with and without it.
"""

try:
    from isal.isal_zlib import crc32
except ImportError:  # isal has no wheels for some CPU architectures.
    from zlib import crc32

__all__ = ["crc32"]
