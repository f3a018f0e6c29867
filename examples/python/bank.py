"""Transfers money between accounts in PostgreSQL, with one lock for each account.

    pip install 'psycopg[binary]'
    leaderlease declare bank/accounts --keys
    psql -c "CREATE TABLE accounts (id text PRIMARY KEY, balance bigint NOT NULL, term bigint NOT NULL DEFAULT 0)"
    psql -c "INSERT INTO accounts VALUES ('alice', 100), ('bob', 100)"
    python bank.py alice bob 10

No transaction is open between the read and the write, so slow work can happen there. The locks keep other transfers
waiting, and the terms refuse a holder that was paused for too long. Each account has its own term.
"""

import socket
import sys
from contextlib import ExitStack

import psycopg

from leaderlease import blocking


class Refused(Exception):
    """The transfer has changed no balance."""


def read(database: psycopg.Connection, account: str, term: int) -> int:
    """Return the balance, and store the term. Otherwise a former holder could still write after this read."""
    query = "UPDATE accounts SET term = %s WHERE id = %s AND term <= %s RETURNING balance"
    row = database.execute(query, (term, account, term)).fetchone()
    if row is None:
        raise Refused(f"{account} does not exist, or has a later holder")
    return int(row[0])


def write(database: psycopg.Connection, balances: dict[str, int], terms: dict[str, int]) -> None:
    """Write all balances, or none if a later holder has read one of them."""
    query = "UPDATE accounts SET balance = %s WHERE id = %s AND term = %s"
    with database.transaction():
        for account, term in terms.items():
            if database.execute(query, (balances[account], account, term)).rowcount == 0:
                raise Refused(f"{account} has a later holder than term {term}")


def transfer(client: blocking.Client, database: psycopg.Connection, source: str, target: str, amount: int) -> None:
    """Move ``amount`` from one account to another, or raise ``Refused``."""
    with ExitStack() as locks:
        terms = {}
        for account in sorted({source, target}):  # the same order in every transfer prevents a deadlock
            lock = locks.enter_context(client.acquire(f"bank/accounts/{account}", socket.gethostname()))
            terms[account] = lock.term
        balances = {account: read(database, account, term) for account, term in terms.items()}
        if not 0 < amount <= balances[source]:
            raise Refused(f"cannot take {amount} from {source}, whose balance is {balances[source]}")
        balances[source] -= amount
        balances[target] += amount
        write(database, balances, terms)


def connect() -> psycopg.Connection:
    """Connect as psql does. The timeout frees the rows of a process that is paused inside its transaction."""
    return psycopg.connect(autocommit=True, options="-c idle_in_transaction_session_timeout=5s")


if __name__ == "__main__":
    if len(sys.argv) != 4 or not sys.argv[3].isdecimal():
        sys.exit("usage: bank.py SOURCE TARGET AMOUNT")
    with blocking.connect() as client, connect() as database:
        try:
            transfer(client, database, source=sys.argv[1], target=sys.argv[2], amount=int(sys.argv[3]))
        except Refused as error:
            sys.exit(f"refused: {error}")
