"""A fuzzer for the client protocol. Start with `targets`.

cli      the command line, `python -m tools fuzz-requests`; it uses atheris if installed, and hypothesis otherwise
targets  the decoders and connections that get the input, and what must hold afterwards
world    a replica without sockets, disk or clock
"""
