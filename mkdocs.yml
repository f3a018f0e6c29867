# `make site` builds the manual as a website. hack/website/pages.py chooses the pages and their order.
site_name: LeaderLease
site_description: Leader election and leases for Kubernetes, decided by an embedded Paxos quorum
site_url: !ENV SITE_URL # only the page for unknown addresses and the sitemap need it
site_dir: build/site
# There is no repo_url, because with it the theme calls GitHub's API from the reader's browser.

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

hooks:
  - hack/website/github_markdown.py
  - hack/website/pages.py

markdown_extensions:
  - toc: {permalink: true, toc_depth: 3}

plugins:
  - search:
      # Names stay whole, so that a search for a metric or an error finds it. Only an alert loses its prefix.
      separator: '[\s\-,:;!?=\[\](){}"`/]+|\.(?!\d)|&[lg]t;|(?<=LeaderLease)(?=[A-Z])'
      # With the default of 1,000, one common word in a heading would outweigh the rare word of a question in any text.
      fields: {title: {boost: 20}}

theme:
  name: material
  custom_dir: hack/website/theme
  font: false
  icon: {logo: material/crown}
  features:
    - content.code.copy
    - navigation.footer
    - navigation.indexes
    - navigation.tabs
    - navigation.top
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Switch to light mode}

extra_css: [site.css]
extra_javascript: [site.js]
