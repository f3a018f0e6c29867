"""What a node shows to people: the last known holder of each lease, its history, and the watches.

A view can be late or wrong. So nothing that grants, releases or shortens a timer can import this package, and this
package reaches the leases only through ``Queues``.
"""
