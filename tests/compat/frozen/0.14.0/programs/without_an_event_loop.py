from leaderlease import LeaseLost, blocking

with blocking.connect() as client:
    try:
        with client.lead("shop/reports", identity="alice") as lease:
            for number in range(3):
                if lease.ending.wait(0.1):
                    break
                lease.check(need=0.2)
                print(f"report {number} with term {lease.term}")
    except LeaseLost as error:
        print(f"stopped: {error}")
