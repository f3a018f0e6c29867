openapi: 3.1.0
info:
  title: LeaderLease sidecar
  version: v1
  license: {name: Apache-2.0, identifier: Apache-2.0}
  description: |
    Tells an application whether it leads. `leaderlease help sidecar` has the rules that the application must follow.

    Every GET route also accepts HEAD and OPTIONS. Unknown query parameters are ignored.
    Later releases may add keys to an answer.

    Limits: 64 KiB of headers, 4 KiB of body, 5 s to send a request, 128 connections (2,000 with `--locks`), and 32 event streams.
    Above 64 connections, each response closes its connection. Above 128, a request may have 8 KiB.
servers:
  - url: http://127.0.0.1:4040
    description: The address of `--listen`, which injection puts into `LEADERLEASE_URL`.
  - url: http://{pod}:4041
    description: The address of `--listen-pod` in an injected sidecar. It is read-only.
    variables:
      pod: {default: 127.0.0.1, description: The pod's IP address.}
security: []

paths:
  /:
    get:
      operationId: getStatus
      summary: Who leads, and for how long this process may work
      parameters:
        - $ref: "#/components/parameters/Lease"
      responses:
        "200": {$ref: "#/components/responses/Lease"}
        "404": {$ref: "#/components/responses/UnknownLease"}
        "503":
          $ref: "#/components/responses/LeaseOrBusy"
          description: The status is stale, or the sidecar has too many connections.
        default: {$ref: "#/components/responses/Error"}

  /leader:
    get:
      operationId: checkLeader
      summary: Succeeds only in the leader, for load balancers
      parameters:
        - $ref: "#/components/parameters/Lease"
      responses:
        "200": {$ref: "#/components/responses/Lease"}
        "404": {$ref: "#/components/responses/UnknownLease"}
        "503":
          $ref: "#/components/responses/LeaseOrBusy"
          description: This process does not lead, or the sidecar has too many connections.
        default: {$ref: "#/components/responses/Error"}

  /v1/leases:
    get:
      operationId: listLeases
      summary: All leases of this sidecar
      responses:
        "200":
          description: The status of each lease, even if it is stale.
          content:
            application/json:
              schema:
                type: object
                required: [leases]
                properties:
                  leases:
                    type: array
                    items: {$ref: "#/components/schemas/Lease"}
        default: {$ref: "#/components/responses/Error"}

  /v1/leases/{name}:
    get:
      operationId: getLease
      summary: One lease, even if its status is stale
      parameters:
        - $ref: "#/components/parameters/Name"
      responses:
        "200": {$ref: "#/components/responses/Lease"}
        "404": {$ref: "#/components/responses/UnknownLease"}
        default: {$ref: "#/components/responses/Error"}

  /v1/leases/{name}/verify:
    get:
      operationId: verifyTerm
      summary: Ask a majority whether a term is current
      description: The name can also be a key or shard of this sidecar's sets, such as `jobs/report-42` or `queues/3`.
      parameters:
        - $ref: "#/components/parameters/Name"
        - {name: term, in: query, required: true, schema: {type: integer, format: int64, minimum: 1}}
      responses:
        "200": {$ref: "#/components/responses/Verification", description: The term is current.}
        "400": {$ref: "#/components/responses/Error", description: "The term is missing, or the term, key or shard is invalid."}
        "404": {$ref: "#/components/responses/UnknownLease"}
        "409": {$ref: "#/components/responses/Verification", description: The term is not current.}
        "503": {$ref: "#/components/responses/Error", description: No majority answered within 3 s.}
        default: {$ref: "#/components/responses/Error"}

  /v1/leases/{name}/release:
    post:
      operationId: release
      summary: Report that the work has ended, so that the next leader begins at once
      description: >-
        The sidecar then competes again. The body or the query must name the `term`, so that a late or repeated request
        cannot end a later one. An invalid successor is logged and ignored. For a set of shards, the request must also
        name the `shard`, and any successor is ignored.
      parameters:
        - $ref: "#/components/parameters/Name"
        - $ref: "#/components/parameters/Successor"
        - {name: shard, in: query, description: Only for a set of shards., schema: {$ref: "#/components/schemas/Shard"}}
        - $ref: "#/components/parameters/Term"
        - {name: caller, in: query, description: The `caller` of `/v1/terms` whose work has ended., schema: {type: string}}
      requestBody:
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                successor: {type: string, description: The identity that should lead next., examples: [billing-1]}
                shard: {$ref: "#/components/schemas/Shard", description: Only for a set of shards.}
                term: {$ref: "#/components/schemas/Term", description: The term whose work has ended.}
      responses:
        "200": {$ref: "#/components/responses/Release", description: A majority has released the lease.}
        "202":
          $ref: "#/components/responses/Release"
          description: >-
            This process no longer leads, but the release is unconfirmed, so the lease may have to expire. Or the release
            waits for another `caller`.
        "400": {$ref: "#/components/responses/Error", description: "The term or the shard is missing, invalid, or has two values. Nothing has changed."}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/UnknownLease"}
        "409":
          $ref: "#/components/responses/Error"
          description: This sidecar holds no term, or another one. An earlier request may have released it. Nothing has changed.
        "504":
          description: The release of a permanent lock is unconfirmed. The error says how to revoke the lock.
          content:
            application/json:
              schema:
                type: object
                required: [lease, released, term, error, status]
                properties:
                  lease: {$ref: "#/components/schemas/LeaseName"}
                  released: {type: boolean, const: false}
                  term: {$ref: "#/components/schemas/Term"}
                  error: {type: string}
                  status: {type: integer, const: 504}
        default: {$ref: "#/components/responses/Error"}

  /v1/leases/{name}/step-down:
    post:
      operationId: stepDown
      summary: Ask the holder, here or elsewhere, to hand over
      parameters:
        - $ref: "#/components/parameters/Name"
        - $ref: "#/components/parameters/Successor"
        - $ref: "#/components/parameters/Term"
      requestBody: {$ref: "#/components/requestBodies/Successor"}
      responses:
        "202": {$ref: "#/components/responses/SteppingDown"}
        "400": {$ref: "#/components/responses/Error", description: "The body, the successor or the term is invalid."}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/UnknownLease"}
        "409": {$ref: "#/components/responses/NoHolder"}
        "503": {$ref: "#/components/responses/NoHandover"}
        default: {$ref: "#/components/responses/Error"}

  /v1/leases/{name}/transfer:
    post:
      operationId: transfer
      summary: Ask the holder to hand over to a successor
      description: >-
        The body or the query must name the successor. Unlike `leaderlease transfer`, this does not check that the
        successor is waiting. If it is not, the holder still steps down, and any candidate may follow.
      parameters:
        - $ref: "#/components/parameters/Name"
        - $ref: "#/components/parameters/Successor"
        - $ref: "#/components/parameters/Term"
      requestBody: {$ref: "#/components/requestBodies/Successor"}
      responses:
        "202": {$ref: "#/components/responses/SteppingDown"}
        "400": {$ref: "#/components/responses/Error", description: "The successor is missing, or the body, the successor or the term is invalid."}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/UnknownLease"}
        "409": {$ref: "#/components/responses/NoHolder"}
        "503": {$ref: "#/components/responses/NoHandover"}
        default: {$ref: "#/components/responses/Error"}

  /v1/terms:
    post:
      operationId: followTerms
      summary: Wait for the terms of a lease or of a set of shards, as a library does
      description: >-
        Send one request after the other. The sidecar holds each until the terms differ from its previous answer to this
        caller, or need new deadlines. Begin work only when a term is first listed. Cancel it when the term is missing,
        has no remaining time, or reaches its deadline. Release each term in which no work runs, with `caller` and
        `shard`. Once a caller has asked, the application counts as unhealthy for this lease or set while none does.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [caller]
              additionalProperties: false
              properties:
                caller: {type: string, minLength: 1, maxLength: 64, description: A random name for this call.}
                lease: {type: string, description: A single lease. The default is the first.}
                shards: {type: string, description: A set of shards instead.}
                wait_ms:
                  type: integer
                  minimum: 0
                  maximum: 10000
                  description: That of the previous answer, or 0 at first and after a failure.
      responses:
        "200":
          description: The terms. A deadline is the time before the request, plus `waited_ms` and `remaining_ms`.
          content:
            application/json:
              schema:
                type: object
                required: [lease, count, terms, reason, cause, waited_ms, wait_ms]
                properties:
                  lease: {$ref: "#/components/schemas/LeaseName"}
                  count: {type: integer, minimum: 0, description: "The number of shards, or 0 for a single lease."}
                  terms:
                    type: array
                    items:
                      type: object
                      required: [shard, term, remaining_ms]
                      properties:
                        shard: {$ref: "#/components/schemas/Shard", description: It is 0 for a single lease.}
                        term: {$ref: "#/components/schemas/Term"}
                        remaining_ms: {type: integer, format: int64, minimum: 0, description: A permanent lock has 60 s.}
                  reason: {type: string, description: Why there is no term to work in.}
                  cause: {type: string, description: "The code for `reason`, if it has one."}
                  waited_ms: {$ref: "#/components/schemas/Waited"}
                  wait_ms: {type: integer, minimum: 0, maximum: 10000, description: How long the next request may be held.}
        "400": {$ref: "#/components/responses/Error", description: The body is invalid.}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/UnknownLease"}
        default:
          $ref: "#/components/responses/Error"
          description: >-
            Try again. 429 means more than 128 callers for one lease or set, or 256 for all. 503 means that the sidecar is
            shutting down, or has restarted and is continuing its term.

  /v1/locks:
    post:
      operationId: acquireLock
      summary: Lock a key of a lease that `--locks` names, or take a slot of a semaphore
      description: >-
        Every request is its own candidate. A caller that disconnects before the answer is cancelled. After the answer,
        the connection does not matter.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [name]
              additionalProperties: false
              properties:
                name: {$ref: "#/components/schemas/Key"}
                wait:
                  type: [string, number, "null"]
                  default: 0
                  description: How long to wait for the key, as `5s` or in seconds. At most 60 s.
                limit:
                  type: [integer, "null"]
                  minimum: 1
                  maximum: 256
                  description: >-
                    Take one of this many slots, instead of the key itself. `name` is then a set, such as `slots`, or
                    a key of at most 506 bytes. While a slot is free, the request waits up to 1 s for the callers
                    ahead of it, even if `wait` is shorter.
      responses:
        "200":
          description: The caller holds the lock.
          content:
            application/json:
              schema:
                type: object
                required: [id, term, waited_ms, remaining_ms]
                properties:
                  id: {type: string, description: The secret for refreshing and releasing this lock.}
                  term: {$ref: "#/components/schemas/Term", description: The fencing token of this key.}
                  slot: {type: integer, minimum: 0, maximum: 255, description: "The number of the slot, with `limit`."}
                  waited_ms: {$ref: "#/components/schemas/Waited"}
                  remaining_ms: {$ref: "#/components/schemas/LockTime"}
        "400": {$ref: "#/components/responses/Error", description: "The body, the key, `wait` or `limit` is invalid."}
        "403":
          $ref: "#/components/responses/Forbidden"
          description: >-
            The lease is not declared with keys, is paused, or does not admit this pod. Or the port is read-only, or a
            browser sent the request from another site. The nodes also refuse if they have too many keys.
        "404": {$ref: "#/components/responses/Error", description: "`--locks` does not name that lease."}
        "423":
          description: Another caller held the key, or no slot was left, until the end of `wait`.
          content:
            application/json:
              schema:
                type: object
                required: [holder, error, status]
                properties:
                  holder: {type: string, description: The holder's identity. Empty for a slot or a key just released.}
                  error: {type: string}
                  status: {type: integer, const: 423}
        "429":
          $ref: "#/components/responses/Error"
          description: The sidecar has 1,000 locks, 256 unanswered requests, or too many that wait (64 for one key, 224 for all).
        "503":
          $ref: "#/components/responses/Error"
          description: No majority answered, or the application fails its health check.
        default: {$ref: "#/components/responses/Error"}

  /v1/locks/{id}/refresh:
    post:
      operationId: refreshLock
      summary: Keep a lock
      parameters:
        - $ref: "#/components/parameters/LockId"
      responses:
        "200":
          description: The caller still holds the lock.
          content:
            application/json:
              schema:
                type: object
                required: [remaining_ms]
                properties:
                  remaining_ms: {$ref: "#/components/schemas/LockTime"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/Error", description: This sidecar has no `--locks`.}
        "410":
          $ref: "#/components/responses/Error"
          description: The lock is ending or has ended, or the id is unknown. Stop by your last deadline, then release.
        default: {$ref: "#/components/responses/Error"}

  /v1/locks/{id}/release:
    post:
      operationId: releaseLock
      summary: Report that the work under a lock has ended
      parameters:
        - $ref: "#/components/parameters/LockId"
      responses:
        "200": {$ref: "#/components/responses/LockRelease", description: The lock is released.}
        "202":
          $ref: "#/components/responses/LockRelease"
          description: The release is unconfirmed. The sidecar repeats it, but the lock may have to expire.
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/Error", description: This sidecar has no `--locks`.}
        "410": {$ref: "#/components/responses/Error", description: "The lock had already ended, or the id is unknown."}
        default: {$ref: "#/components/responses/Error"}

  /v1/jobs/next:
    post:
      operationId: nextJobTurn
      summary: Start the due tick of a scheduled job, or learn when to ask again
      description: >-
        Every replica asks in a loop, and one of them gets each tick. Allow 60 s for the answer. After an error, report
        it, and ask again after 1 to 5 s. A caller that disconnects before the answer holds no lock, but may have used
        up one start of the tick.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [name, schedule, age_ms]
              additionalProperties: false
              properties:
                name: {$ref: "#/components/schemas/Key"}
                schedule:
                  type: [string, number]
                  description: >-
                    A cron expression, or a length from `1s` to `28d`. An expression may have a sixth, leading field `0`.
                  examples: ["30 2 * * mon-fri", 10m]
                age_ms:
                  type: number
                  minimum: 0
                  maximum: 1000000000000
                  description: >-
                    How long this process has had the job, by a monotonic clock. A new job runs only the ticks within
                    that time.
                timezone:
                  type: [string, "null"]
                  description: The zone of a cron expression. It is required unless that restricts only the minute.
                  examples: [Europe/Berlin]
                max_delay:
                  type: [string, number, "null"]
                  description: >-
                    How long after its tick a run may start, as `5m` or in seconds. At least 1 s. By default, until the
                    next tick.
                at_most_once:
                  type: boolean
                  default: false
                  description: If true, nobody takes over an interrupted run. Otherwise a tick starts up to three times.
      responses:
        "200":
          description: >-
            The start is recorded. Refresh the lock, run the job, send its result to `/v1/jobs/finish`, and release the
            lock. A release without a result lets another caller take over. A failed health check does not end this lock.
          content:
            application/json:
              schema:
                type: object
                required: [id, tick, attempt, term, waited_ms, remaining_ms]
                properties:
                  id: {type: string, description: The secret for refreshing and releasing the lock of this run.}
                  tick: {$ref: "#/components/schemas/Tick"}
                  attempt: {type: integer, minimum: 1, maximum: 3, description: It is above 1 in a takeover.}
                  term: {$ref: "#/components/schemas/Term", description: The fencing token of this job.}
                  waited_ms: {$ref: "#/components/schemas/Waited"}
                  remaining_ms: {$ref: "#/components/schemas/LockTime"}
        "202":
          description: The caller has nothing to run now.
          content:
            application/json:
              schema:
                type: object
                required: [sleep_ms]
                properties:
                  sleep_ms:
                    type: integer
                    minimum: 1
                    maximum: 86400000
                    description: When to ask again. Check the wall clock every 5 s meanwhile, because it can jump.
        "400": {$ref: "#/components/responses/Error", description: The body is invalid. The error names the field.}
        "403": {$ref: "#/components/responses/JobRefused"}
        "404": {$ref: "#/components/responses/Error", description: "`--locks` does not name that lease."}
        "429":
          $ref: "#/components/responses/Error"
          description: >-
            The sidecar has 1,000 runs, or 1,000 unanswered requests to this route. It allows fewer requests if it may
            open fewer than 4,512 files.
        "503":
          $ref: "#/components/responses/Error"
          description: >-
            No majority answered. Or a tick is due, but the pod is ending or does not pass its health check, which uses
            up no start.
        default: {$ref: "#/components/responses/Error"}

  /v1/jobs/finish:
    post:
      operationId: finishJobRun
      summary: Record the result of a run, so that nobody repeats its tick
      description: >-
        It does not release the lock. `succeeded` is accepted with any `id`, so that it survives a restart of the
        sidecar, and it replaces `failed`.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [name, tick, id, result]
              additionalProperties: false
              properties:
                name: {$ref: "#/components/schemas/Key"}
                tick: {$ref: "#/components/schemas/Tick"}
                id: {type: string, description: The `id` of the run.}
                result: {type: string, enum: [succeeded, failed]}
      responses:
        "200":
          description: The tick has a result. A repetition is harmless.
          content:
            application/json:
              schema:
                type: object
                required: [recorded]
                properties:
                  recorded: {type: boolean, const: true}
        "400": {$ref: "#/components/responses/Error", description: The body is invalid. The error names the field.}
        "403": {$ref: "#/components/responses/JobRefused"}
        "404": {$ref: "#/components/responses/Error", description: "`--locks` does not name that lease."}
        "409": {$ref: "#/components/responses/Error", description: That tick is not the latest one that has started.}
        "410":
          $ref: "#/components/responses/Error"
          description: "`failed` came after the lock ended or a refresh was refused, so the run counts as interrupted."
        "503":
          $ref: "#/components/responses/Error"
          description: >-
            No majority answered, or this route has as many unanswered requests as `/v1/jobs/next` may have. Send the
            request again, for up to 30 s.
        default: {$ref: "#/components/responses/Error"}

  /v1/shards/{name}:
    get:
      operationId: getShards
      summary: The shards that this process may work on, and the owners of all shards
      parameters:
        - $ref: "#/components/parameters/Name"
      responses:
        "200":
          description: The status of the set.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Shards"}
        "404": {$ref: "#/components/responses/Error", description: The name is not in `--shards`.}
        default: {$ref: "#/components/responses/Error"}

  /v1/events:
    get:
      operationId: streamEvents
      summary: Follow the changes
      description: Do not rely on events alone. A sidecar that hangs sends none, and keeps the stream open.
      parameters:
        - name: lease
          in: query
          description: Selects one lease or set of shards. The default is all those of this sidecar.
          schema: {type: string}
        - name: Last-Event-ID
          in: header
          description: The last `id` that you received, to get what you missed. Events of that term may be repeated.
          schema: {type: string}
      responses:
        "200":
          description: Server-sent events of the schema Event or ShardEvent. An idle stream gets a comment every 15 s.
          content:
            text/event-stream:
              schema: {type: string}
        "400": {$ref: "#/components/responses/Error", description: Last-Event-ID is invalid.}
        "404": {$ref: "#/components/responses/UnknownLease"}
        default: {$ref: "#/components/responses/Error"}

  /livez:
    get:
      operationId: checkLive
      summary: Succeeds whenever the API answers
      responses:
        "200": {$ref: "#/components/responses/Probe"}
        default: {$ref: "#/components/responses/Error"}

  /readyz:
    get:
      operationId: checkReady
      summary: Succeeds also in a standby, so that it does not block a rollout
      description: The answer is 503 if the sidecar has stopped competing after its `preStop` hook, and holds nothing.
      responses:
        "200": {$ref: "#/components/responses/Probe"}
        default: {$ref: "#/components/responses/Error"}

  /metrics:
    get:
      operationId: getMetrics
      summary: Metrics for Prometheus
      responses:
        "200":
          description: See `leaderlease help metrics`.
          content:
            text/plain:
              schema: {type: string}
        default: {$ref: "#/components/responses/Error"}

components:
  parameters:
    Name:
      name: name
      in: path
      required: true
      description: A lease of this sidecar, as `billing` or `shop/billing`.
      schema: {type: string}
    Lease:
      name: lease
      in: query
      description: A lease of this sidecar, as `billing` or `shop/billing`. The default is the first.
      schema: {type: string}
    Successor:
      name: successor
      in: query
      description: The identity that should lead next, unless the body names one.
      schema: {type: string}
    Term:
      name: term
      in: query
      description: The only term that this request may end. If the body also names one, they must be equal.
      schema: {$ref: "#/components/schemas/Term"}
    LockId: {name: id, in: path, required: true, description: The `id` of a lock or a run., schema: {type: string}}

  requestBodies:
    Successor:
      content:
        application/json:
          schema:
            type: object
            additionalProperties: false
            properties:
              successor: {type: string, description: The identity that should lead next., examples: [billing-1]}
              term: {$ref: "#/components/schemas/Term", description: The only term that this request may end.}

  responses:
    Lease:
      description: The status of the lease.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Lease"}
    LeaseOrBusy:
      description: The status of the lease, or an error if the sidecar has too many connections.
      content:
        application/json:
          schema:
            oneOf:
              - $ref: "#/components/schemas/Lease"
              - $ref: "#/components/schemas/Error"
    Verification:
      description: The answer of a majority.
      content:
        application/json:
          schema:
            type: object
            required: [lease, is_current, term]
            properties:
              lease: {$ref: "#/components/schemas/LeaseName"}
              is_current: {type: boolean}
              term: {$ref: "#/components/schemas/Term", description: The latest term.}
    Release:
      description: The outcome of a release.
      content:
        application/json:
          schema:
            type: object
            required: [lease, released, term]
            properties:
              lease: {$ref: "#/components/schemas/LeaseName"}
              shard: {$ref: "#/components/schemas/Shard", description: Only for a set of shards.}
              released: {type: boolean, description: Whether a majority has confirmed the release.}
              term: {$ref: "#/components/schemas/Term"}
              reason: {type: string, description: Why the release is unconfirmed.}
    LockRelease:
      description: The outcome of the release of a lock.
      content:
        application/json:
          schema:
            type: object
            required: [released]
            properties:
              released: {type: boolean, description: Whether the release is confirmed.}
    SteppingDown:
      description: The holder of this term was asked. It may still be working.
      content:
        application/json:
          schema:
            type: object
            required: [lease, stepping_down, term]
            properties:
              lease: {$ref: "#/components/schemas/LeaseName"}
              stepping_down: {type: boolean, const: true}
              term: {$ref: "#/components/schemas/Term"}
    Probe:
      description: The API answers.
      content:
        application/json:
          schema:
            type: object
            required: [status]
            properties:
              status: {type: string, const: ok}
    Error:
      description: >-
        Any request can be malformed (400, 501, 505), have the wrong method (405), exceed a limit (408, 413, 431, 503),
        or meet an internal error (500).
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    UnknownLease:
      $ref: "#/components/responses/Error"
      description: This sidecar does not compete for that lease.
    Forbidden:
      $ref: "#/components/responses/Error"
      description: >-
        The port is read-only, or a browser sent the request from another site or with a foreign Host header. Pages on
        localhost are allowed. A request counts as a browser's if it has an Origin, Referer or Sec-Fetch-Site header.
    JobRefused:
      $ref: "#/components/responses/Error"
      description: >-
        As for a lock. The nodes also refuse a new job in a set that has 1,000, and a tick that is more than 300 s ahead
        of their clocks.
    NoHolder:
      $ref: "#/components/responses/Error"
      description: Nobody holds the lease, or not in the term that the request names. Without a term, the one that this sidecar reports has ended.
    NoHandover:
      $ref: "#/components/responses/Error"
      description: >-
        The mode is Paused or ObserveOnly, so nobody could follow; `release` still works. Or no majority answered within
        3 s. The holder's own sidecar steps down anyway if it cannot read the mode within 2 s.

  schemas:
    LeaseName: {type: string, description: Namespace and name., examples: [shop/billing]}
    Term: {type: integer, format: int64, minimum: 0}
    Key:
      type: string
      description: >-
        The key is any text of 1 to 512 bytes, without control characters or outer white space. A set that has the name
        of one of the sidecar's namespaces takes only `namespace/set/key`.
      examples: [jobs/report-42, shop/jobs/ann@example.org]
    Tick: {type: integer, format: int64, minimum: 1, description: "The time for which a run is scheduled, in Unix seconds."}
    LockTime:
      type: integer
      format: int64
      minimum: 1
      description: >-
        Time until the work must have stopped. Count it from before you sent the request, and add `waited_ms` if the
        answer has it. The sidecar then releases the lock, unless you have refreshed it.
    Waited:
      type: integer
      format: int64
      minimum: 0
      description: How long the request had been at the sidecar when `remaining_ms` began, rounded down.
    Lease:
      type: object
      required:
        [name, is_leader, leader, term, token, remaining_ms, as_of, age_ms, is_stale, lease, identity, state, reason]
      properties:
        name:
          type: string
          description: >-
            For programs that were written for the leader-elector sidecar. Like `leader`, but empty instead of this
            sidecar's own identity while `is_leader` is false.
        is_leader:
          type: boolean
          description: Whether this process may act as leader.
        leader:
          type: string
          description: The leader's identity. Empty if nobody leads, or if the status is stale.
        term:
          $ref: "#/components/schemas/Term"
          description: The leader's term, or the last known one.
        token:
          type: [integer, "null"]
          format: int64
          description: The term to send with each write. Null unless `is_leader`.
        remaining_ms:
          type: [integer, "null"]
          format: int64
          minimum: 0
          description: >-
            Time until the work must have stopped. Count it from before you sent the request. It is 0 unless
            `is_leader`, and null for the holder of a permanent lock.
        as_of:
          type: string
          description: When a majority last confirmed this status, in RFC 3339 format, for display. Empty if unknown.
        age_ms:
          type: [integer, "null"]
          format: int64
          description: Time since that confirmation. Null if unknown.
        is_stale:
          type: boolean
          description: Whether `age_ms` is unknown or above `--stale-after`. Never true in the leader.
        lease: {$ref: "#/components/schemas/LeaseName"}
        identity:
          type: string
          description: The identity of this candidate.
        state:
          type: string
          enum: [starting, waiting, unhealthy, leading, stepping_down, pausing, stopped]
          description: >-
            What this candidate does. In `stepping_down`, end your work and call `release`. `pausing` is the time before
            the next attempt.
        reason:
          type: string
          description: An explanation of the state, for people. It may be empty.
        cause:
          type: string
          description: >-
            A stable code for `reason`, as in why.md. Empty if there is none. Later releases can add codes to these:
            `DnsFailure`, `UntrustedCA`, `TokenRefused`, `OtherCluster`, `CannotConnect`, `NoMajority`, `DisksLost`,
            `WaitingForEra`, `NotDeclared`, `Paused`, `ObserveOnly`, `NotAdmitted`, `LocksWaiting`, `RequestRefused`,
            `HealthCheckFailing`, `InjectionMissed`, `SetMismatch`, `CertificateRefused` and `Unknown`.
    Event:
      type: object
      required: [id, event, data]
      properties:
        id:
          type: string
          description: The term, or `billing=7,reports=3` in a stream of several leases.
        event:
          type: string
          enum: [state, resync, elected, stopping, released, lost, stopped, acquired, transferred, revoked, observed]
          description: |
            - `state` begins each stream, after the events that you missed. `resync` says that some may be missing.
            - This process: `elected`, `stopping` (end your work, then release), `released`, `lost`, and `stopped` (the
              lease is left to expire).
            - Any leader: `acquired`, `released`, `transferred`, `revoked`, and `observed` (a read showed the change).
        data: {$ref: "#/components/schemas/Lease"}
    Shard: {type: integer, minimum: 0, maximum: 255}
    Shards:
      type: object
      required: [lease, identity, count, mine, owners, reason, cause]
      properties:
        lease: {$ref: "#/components/schemas/LeaseName"}
        identity: {type: string, description: The identity of this candidate.}
        count: {type: integer, description: The number of shards. It is 0 until the declaration has been read.}
        mine:
          type: array
          description: When a shard leaves this list or gets another term, end its work and call `release`.
          items:
            type: object
            required: [shard, term, remaining_ms]
            properties:
              shard: {$ref: "#/components/schemas/Shard"}
              term: {$ref: "#/components/schemas/Term", description: The fencing token of this shard only.}
              remaining_ms:
                type: integer
                format: int64
                description: Time until the work must have stopped. Count it from before you sent the request.
        owners:
          type: array
          description: One node's view of the held shards, for routing only. Empty after `--stale-after` without a view.
          items:
            type: object
            required: [shard, term, name]
            properties:
              shard: {$ref: "#/components/schemas/Shard"}
              term: {$ref: "#/components/schemas/Term"}
              name: {type: string, description: The owner's identity.}
        reason: {type: string, description: Why this candidate takes no shards. It may be empty.}
        cause: {type: string, description: The code for `reason`. The schema Lease lists the codes.}
    ShardEvent:
      type: object
      description: It has no `id`, and is not replayed. Each stream begins with `state`, which has the whole set.
      required: [event, data]
      properties:
        event:
          type: string
          enum: [state, elected, stopping, released, lost, stopped]
          description: As in the schema Event, for the shards of this process.
        data:
          oneOf:
            - $ref: "#/components/schemas/Shards"
            - type: object
              required: [lease, shard, term, remaining_ms, reason]
              properties:
                lease: {$ref: "#/components/schemas/LeaseName"}
                shard: {$ref: "#/components/schemas/Shard"}
                term: {$ref: "#/components/schemas/Term"}
                remaining_ms: {type: integer, format: int64, description: It is 0 unless this term is in `mine`.}
                reason: {type: string}
    Error:
      type: object
      required: [error, status]
      properties:
        error: {type: string, description: An explanation for people.}
        status: {type: integer, description: The HTTP status code.}
