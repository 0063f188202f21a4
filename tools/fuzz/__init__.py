"""A fuzzer for the client protocol. Start with `targets`.

cli      the command line, `tools/fuzz_wire.py`; it uses atheris if that is installed, and hypothesis otherwise
targets  the decoders and connections that get the input, and what must hold afterwards
world    a replica without sockets, disk or clock
"""
