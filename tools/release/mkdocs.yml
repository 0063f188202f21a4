# The manual as a web site. `mkdocs serve -f tools/release/mkdocs.yml` shows it, and `build` writes it to build/site.
site_name: zkstore
docs_dir: ../../zkstore/manual
site_dir: ../../build/site
exclude_docs: |
  *.py
  __pycache__/
hooks: [manual_site.py]

theme:
  name: readthedocs
  highlightjs: false  # It would be loaded from another site.
  navigation_depth: 2
markdown_extensions:
  - pymdownx.superfences: {relaxed_headers: true}  # for code blocks inside lists, and for "text excerpt"
  - pymdownx.escapeall
  - pymdownx.highlight: {noclasses: true}
  - toc: {permalink: "#"}

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
