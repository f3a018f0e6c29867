import time

from leaderlease import blocking


def take_slot(client: blocking.Client, identity: str, limit: int) -> blocking.Lease:
    while True:
        for number in range(limit):
            if slot := client.try_acquire(f"shop/slots/{number}", identity):
                return slot
        time.sleep(0.2)


with blocking.connect() as client, client.acquire("shop/slots/queue", "alice") as turn:
    with take_slot(client, "alice", limit=3) as slot:
        turn.release()
        slot.check(need=0.2)  # before each action
        print("working in", slot.name, "under term", slot.term)
