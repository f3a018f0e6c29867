from leaderlease import blocking

with blocking.connect() as client, client.lead("shop/payout", "alice") as lease:
    if lease.renew(timeout=0.5):
        print(f"a majority has just confirmed term {lease.term}")
