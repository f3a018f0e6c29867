# mails.py
import leaderlease


@leaderlease.once_per("0 * * * *", "./jobs/mails")
def send_mails(send):
    for customer in (1, 2):
        leaderlease.current_run().check(need=0.5)
        send(customer)
