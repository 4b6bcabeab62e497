# The manual's site: `make docs`. hooks.py adds the pages outside docs/, and the navigation.
site_name: Quorate
docs_dir: ../../docs
site_dir: ../../bin/docs
strict: true
# Links name files, so that the site also works without a web server.
use_directory_urls: false
hooks: [hooks.py]
theme:
  name: null
  custom_dir: theme
  # MkDocs' own search script needs a web server, and takes the `etcdserver:` of an error message for a field name.
  search_index_only: true
markdown_extensions:
  - pymdownx.superfences
  - pymdownx.highlight: {use_pygments: false}
  - toc: {anchorlink: true}
