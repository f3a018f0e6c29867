"""All product messages that tests quote. No other test file quotes them directly.

Tests check codes, fields and values (``support.refusals``). They use these texts when only the wording distinguishes
two cases, or when they wait for a program's output. ``cli/test_messages.py`` checks that the product still contains
them. If you reword a message, update it here. No other test needs to change.
"""

from typing import Final

# Progress messages.
NODE_SERVES: Final = "serves clients"
CLIENTS_STAY: Final = "clients did not disconnect"
DEV_IS_READY: Final = "In another terminal"
DEMO_QUORUM: Final = "A quorum starts"
DEMO_LEADER: Final = "A leader is elected"
STILL_LEADS: Final = "still leads"
STARTED_AGAIN: Final = "was restarted"
RESULT_IS_NOT_RECORDED: Final = "its result was not recorded"

# Why a node does not start.
BLANK: Final = "this disk is blank"
LOCKED: Final = "locked by another process"
DAMAGED: Final = "the data is damaged"
NO_DATA: Final = "contains no LeaderLease data"
NO_OLD_COPY: Final = "do not restore an old copy"
DISKS_LOST: Final = "disks lost"
BOOTSTRAP_LEFT: Final = "--bootstrap is still set"
SPARES_NONE: Final = "tolerates no failures"

# Why a connection could not be made.
REFUSED: Final = "connection refused"
CLOSED: Final = "closed by the other side"
UPSTREAM_CLOSED: Final = "it closed the connection"
NO_HELLO: Final = "did not start with a hello message"
RELEASE_UNCONFIRMED: Final = "no node confirmed it in time"
TIMED_OUT: Final = "timed out after"
UNKNOWN_HOST: Final = "unknown host"
WRONG_PORT: Final = "clients must use the client port"
NO_TLS: Final = "TLS: the server does not use it"
MAY_WANT_TLS: Final = "may require TLS"
CONNECT_BY_NAME: Final = "connect by a name"
TOKEN_OMITTED: Final = "only over TLS"
WANTS_CERTIFICATE: Final = "requires a client certificate, and this client has none"
OTHER_CA: Final = "another CA has issued it"
CLOCK_AHEAD: Final = "clock is ahead"
CLOCK_BEHIND: Final = "clock is behind"
UNTRUSTED: Final = "its certificate is not trusted"

# The state of a lease, and reasons for losing it.
NEVER_HELD: Final = "the lease has never been held"
ENDED: Final = "this term has ended, and the lease has no holder"
NOT_DECLARED: Final = "is not declared"
OTHER_HOLDER: Final = "another candidate holds it"
TERM_ENDED: Final = "its term has ended"
REVOKED: Final = "it was revoked"
SUSPENDED: Final = "the machine was suspended"
BLOCKED: Final = "the event loop was blocked"
OTHER_TASK: Final = "enter the block in the task that does the work"

# Messages of the sidecar and of `leaderlease run`.
STATE_IN_USE: Final = "in use by another sidecar"
AWAITS_LOCK_FILE: Final = "while the application holds the lock file"
DRAIN_USELESS: Final = "--drain cannot show"
CAMPAIGNS_END: Final = "no more campaigns"
LEFT_TO_EXPIRE: Final = "will expire instead of being released"
STILL_GUARDED: Final = "a majority still guards it"
NO_HTTP: Final = "the response is not valid HTTP"

# Why a node rejects a client or a peer.
NO_KEYS: Final = "has not received the keys"
WANTS_TOKEN: Final = "requires a ServiceAccount token"
NO_POD: Final = "not bound to a pod"
OWN_NAMESPACE: Final = "only leases of its own namespace"
ADMINISTRATOR: Final = "only an administrator"
RESTORED: Final = "was restored or copied"
OTHER_MEMBERS: Final = "different members in epoch"
OTHER_PROTOCOL: Final = "does not speak this protocol"

# What is wrong with a data directory.
WRITE_FAILED: Final = "a write failed: "
NO_PROOF: Final = "no write reached the disk"
BAD_CHECKSUM: Final = "the checksum does not match"
SUM: Final = "the sum over all rows"
ROW_MISSING: Final = "a row is missing or has an older version"
NO_IDENTITY: Final = "the identity is missing"
NO_FORMAT: Final = "no format version"
OTHER_RECOVERY: Final = "recovered data that differs"
LOG_DAMAGED: Final = "damaged before its end"
LOG_HEADER: Final = "the header of the write-ahead log is damaged"

# Messages of the operator and its command.
NOTHING_TO_DO: Final = "nothing to do"
WRITTEN: Final = ": written"
RENEWED: Final = "use the renewed certificates"
WRITES: Final = "active, term"
API_SILENT: Final = "does not answer"

# Complete messages: the errors that users see first, and those that a command reports before it contacts a node.
OF_COMMANDS: Final = {
    "get": "could not connect to {endpoint}: connection refused; check the address and make sure that the node "
    "is running; to try it out, `leaderlease dev` starts a local quorum, and --endpoints selects other nodes",
    "get billing": "lease name: invalid value 'billing': must be namespace/name, where each part has at most 63 "
    "lower-case letters, digits and '-', beginning and ending with a letter or digit (for example shop/billing)",
    "get --endpoints somewhere:http": "endpoint: invalid value 'somewhere:http': must be host:port, for example "
    "127.0.0.1:7400",
    "get --tls-cert a.pem": "--tls-ca is required; specify the CA certificate file used to verify the nodes",
    "get --tls-ca /nonexistent.pem": "could not read --tls-ca /nonexistent.pem: No such file or directory",
    "get --timeout soon": "--timeout: invalid value 'soon': must be a time such as 500ms, 3s, 1m30s or 1h (a number "
    "alone is seconds)",
    "get --timeout 2h": "--timeout: invalid value '2h': must be from 100ms to 1h",
    "release shop/billing": "specify --nonce HEX for a holder that has exited, or --revoke --term N for a "
    "permanent lock; to ask a running holder to step down, use `leaderlease transfer shop/billing` (see "
    "leaderlease release --help)",
    "obtain": "No such command 'obtain' (see leaderlease --help)",
    "node": "--name is required (see leaderlease node --help)",
    "node --name a --data /d --peers a=host": "--peers a: invalid value 'host': must be host:port, for example "
    "127.0.0.1:7400",
    "node --name a --data /d --peers a=h:1 --bootstrap": "--bootstrap requires --cluster, which must be the "
    "same UUID on all members; this command prints a new one: cat /proc/sys/kernel/random/uuid",
    "node inspect /nonexistent": "/nonexistent contains no LeaderLease data: specify the data directory of a node",
    "sidecar": "--lease: specify at least one lease, for example --lease billing --namespace shop",
    "sidecar --lease a --drain health": "--drain: 'health' requires --health, because draining waits until the "
    "port of that check closes",
    "run --lease shop/billing -- no-such-command": "'no-such-command': command not found in PATH",
}
"""The expected error message for each ``leaderlease`` command line. Nothing listens at ``{endpoint}``."""
ITSELF = "itself"
"""In the error or warning about a lock that the same client or sidecar holds."""
