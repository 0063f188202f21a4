"""Starts, signals and stops real server processes. Start with `process`.

process              one process and its log; the other modules and the tests all start servers through it
fork_server          starts a process quickly, by forking one that has already imported zkstore
clock                runs zkstore with a wall clock that a test can step
ensemble             `ProcessEnsemble` starts an ensemble; for fault tests, `RealEnsemble` reads roles from its logs
under_test           one zkstore or Apache server, configured alike so that they can be compared
ensemble_under_test  several of those as an ensemble
apache_ensemble      a small Apache ensemble that starts quickly
"""
