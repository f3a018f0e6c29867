"""Makes a release: its files, its images, and their copies in a registry. CONTRIBUTING.md describes the targets."""
