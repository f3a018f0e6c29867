version: 2
updates:
  - package-ecosystem: uv
    directory: /requirements
    versioning-strategy: lockfile-only # the ranges belong to pyproject.toml
    allow:
      - dependency-type: all
    ignore:
      - dependency-name: rpds-py # its version depends on that of Python, which only `make lock` can resolve
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    commit-message:
      prefix: dependencies
    groups:
      python:
        patterns: ["*"]

  - package-ecosystem: gomod
    directories: [/clients/go, /hack/staticcheck]
    allow:
      - dependency-type: all # Go lists a tool as an indirect dependency
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    commit-message:
      prefix: dependencies
    groups:
      gomod:
        patterns: ["*"]

  - package-ecosystem: npm
    directory: /clients/node
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    commit-message:
      prefix: dependencies
    groups:
      npm:
        patterns: ["*"]

  - package-ecosystem: maven
    directory: /clients/java
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    commit-message:
      prefix: dependencies
    groups:
      maven:
        patterns: ["*"]

  - package-ecosystem: docker
    directory: /
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    commit-message:
      prefix: dependencies
    ignore: # a new minor version of Python needs the nightly tests first
      - dependency-name: "*python"
        update-types: [version-update:semver-major, version-update:semver-minor]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    commit-message:
      prefix: dependencies
    groups:
      actions:
        patterns: ["*"]
