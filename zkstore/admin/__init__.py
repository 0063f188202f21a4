"""The admin interfaces of a running server: four-letter words, HTTP commands, health probes and metrics.

This package formats the responses. Their data comes from `zkstore.server.view` and `zkstore.server.metrics`.

    four_letter_words    ruok, srvr, mntr and the others
    http_port            opens the admin HTTP port
    http_routes          collects that port's routes: `probes`, `commands`, `metrics` and the web UI
    late_ports           waits for the address of an HTTP port
    server_info          the environment and the settings, for both the words and the commands
    java_format          numbers, dates and addresses in Java's formats, which tools parse
    side_services        attaches the words, the HTTP ports and the audit log to a server
"""
