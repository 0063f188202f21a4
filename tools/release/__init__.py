"""Programs that record what a release promises, for the tests in tests/released. Start with `samples`.

samples           writes a release's data directories, backups and public interface to data/samples/released
surface           lists the public interface: commands, flags, settings, names and JSON fields
overflow_samples  writes the samples whose sequence numbers have overflowed
distributions     builds and checks the sdist and the wheels
manual_tables     updates the generated parts of the manual
client_reference  generates the manual's reference of the client
manual_site       adapts the manual for MkDocs; mkdocs.yml says how to build the site
screenshot        takes the README's screenshot of the web UI
"""
