"""The package version, exported as ``leaderlease.__version__``.

``make manifests`` copies the version to the Helm chart, the images and the documentation.
"""

__version__ = "0.15.0"
