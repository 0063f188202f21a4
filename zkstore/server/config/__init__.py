"""What a server is told by flags, variables and files, checked and put together into one `Config`.

config              `Config`, and `load`, which makes it
settings            the settings that zkstore acts on; `setting_values` parses their values
foreign_settings    ZooKeeper's other settings, and what becomes of each
image_variables     what each variable of the container images and of Java means; `java_options` reads Java's
sources             files, flags and ZKSTORE_* variables; `properties` and `tidying` read the text
precedence          which source wins
judging             warnings and refusals for single settings, and which values stay out of messages
server_lines        the server.N lines, and which of the servers this one is
ensemble_config     a member's part of a `Config`; `observed_ensemble` is that of an observer of Apache's servers

Patterns are kept as text. `re` compiles each when it is first needed, and most servers never need most of them.
"""
