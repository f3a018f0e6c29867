"""The version of this package. Its public name is ``leaderlease.__version__``.

``make manifests`` copies it to the chart, the images and the manual.
"""

__version__ = "0.6.6"
