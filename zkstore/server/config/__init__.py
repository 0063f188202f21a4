"""Reads a server's flags, variables and files, validates them, and combines them into one `Config`.

config                `Config`, whose fields declare the settings; it inherits some from `zkstore.settings`
ensemble_settings     the settings of ensemble members, declared in the same way
settings              the index of all supported settings; `value_parsers` parses their values
unsupported_settings  ZooKeeper's other settings, and how each is handled
loading               `load`, which builds a `Config` with the help of the modules below
sources               reads files, flags and ZKSTORE_* variables, using `properties` and `value_cleanup`
image_variables       reads the container images' variables
java_options          reads the JVM's options, using `java_arguments`; `java_logging` reads the log level
kafka_options         finds the protections in Kafka's variables, where those are not read
scripts               reads the assignments in java.env and the like, using the modules `script_*`
protections           stops the start if a security setting would be lost; `java_protections` checks Java's options
precedence            decides which source wins
validation            checks single settings, and keeps secrets out of messages
config_warnings       checks combinations of settings
server_lines          parses the server.N lines and finds this server among them; `myid` reads its id
autocreate            refuses a start without a directory or without data, if the settings ask for that
member_config         adds the ensemble to a member's `Config`
ensemble_config       a member's part of a `Config`; `observed_ensemble` covers observers of Apache ensembles

Most regular expressions are kept as strings. `re` compiles each on first use, and a typical start needs few of them.
"""
