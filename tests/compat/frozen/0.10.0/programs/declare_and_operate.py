from leaderlease import blocking

with blocking.connect() as client:
    generation = client.declare("shop/mail", duration="2s", identities=["alice", "bob"])
    print(f"declared, generation {generation}")
    client.withdraw("shop/mail", after=generation)  # only if nobody has changed it
