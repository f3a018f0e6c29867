import time

from leaderlease.testing import Quorum
from mails import send_mails


def test_mails():
    def send_and_lose(customer):
        sent.append(customer)
        with quorum.outage():
            time.sleep(3)  # the duration of the lease

    sent = []
    with Quorum() as quorum:
        with quorum.held_elsewhere("./jobs/mails"):
            send_mails(sent.append)  # a standby sends nothing
        send_mails(send_and_lose)  # after a loss, the job stops
        assert sent == [1]
        send_mails(sent.append)  # a leader runs the whole job
        assert sent == [1, 1, 2]
