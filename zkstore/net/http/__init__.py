"""A small HTTP/1.1 server in trio tasks of its own: for people, probes and monitoring, never for ZooKeeper's clients.

Belongs here: connections, their bounds, what a request must look like, and how answers are sent. Does not: what is
asked for. The caller brings the routes, which `zkstore.admin.http_answers` puts together.

Read `messages`, what a handler gets and gives, with `json_text` and `events`, which make two kinds of answer; `routes`,
which handler that is; `guard`, what foreign web pages may not do; `slots`, who makes room;
then `connection` and `server`.
"""
