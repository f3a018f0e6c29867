import sqlite3

from leaderlease import blocking

WRITE = "UPDATE till SET amount = ?, term = ? WHERE term <= ?"


def write(store: sqlite3.Connection, amount: int, term: int) -> bool:
    """Return False if a later leader has already written."""
    with store:
        return store.execute(WRITE, (amount, term, term)).rowcount == 1


store = sqlite3.connect(":memory:")
store.execute("CREATE TABLE till (amount INTEGER, term BIGINT)")
store.execute("INSERT INTO till VALUES (0, 0)")
with blocking.connect() as client:
    with client.lead("shop/till", "alice") as old:
        print("alice:", write(store, 10, old.term))
    with client.lead("shop/till", "bob") as new:
        print("bob:", write(store, 20, new.term))
        print("alice, after a pause:", write(store, 10, old.term))  # False
store.close()
