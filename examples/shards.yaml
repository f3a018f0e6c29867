# 16 shards, and three pods that own 5 or 6 each:
#   kubectl apply -f examples/shards.yaml
#   kubectl scale deploy/workers --replicas=5
#   kubectl logs -l app=workers -c app --prefix -f
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: queues
spec:
  shards: 16
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: workers
data:
  app.py: |
    import http.server, json, os, signal, threading, time, urllib.request

    SIDECAR = os.environ.get("LEADERLEASE_URL", "http://localhost:4040")
    DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # ignores HTTP_PROXY
    WORK_S = 0.3
    running, failure = True, None
    mine = {}  # the deadline of each (shard, term)

    def work(shard, term):
        pass  # Work for at most WORK_S, and send the term with each write.

    def now():
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def stop(*_):
        global running
        running = False

    def ask(path, data=None):
        global failure
        told, failure = failure, None
        try:
            with DIRECT.open(SIDECAR + path, data, timeout=1) as answer:
                return json.load(answer)
        except (OSError, ValueError) as error:
            if (failure := f"cannot ask the sidecar: {error}") != told:
                print(time.strftime("%H:%M:%S"), failure)
            return None

    def release(shards):  # call it when their work has ended: other pods then need not wait for the deadline
        for shard, term in sorted(shards):
            if ask(f"/v1/leases/queues/release?shard={shard}&term={term}", b""):
                print(time.strftime("%H:%M:%S"), "I released shard", shard)

    signal.signal(signal.SIGTERM, stop)
    probed = http.server.ThreadingHTTPServer(("", 8080), http.server.BaseHTTPRequestHandler)
    threading.Thread(target=probed.serve_forever, daemon=True).start()
    while running:
        before, asked_at = mine, now()
        if found := ask("/v1/shards/queues"):
            mine = {(one["shard"], one["term"]): asked_at + one["remaining_ms"] / 1000 for one in found["mine"]}
        if mine.keys() != before.keys():
            print(time.strftime("%H:%M:%S"), "I own", [shard for shard, _ in mine])
            release(before.keys() - mine.keys())
        for (shard, term), deadline in mine.items():
            if now() + WORK_S < deadline:  # the sidecar can hang, so an owner stops by its own clock
                work(shard, term)
        time.sleep(0.2)
    release(mine)
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: workers
spec:
  replicas: 3
  selector:
    matchLabels: {app: workers}
  template:
    metadata:
      labels:
        app: workers
        leaderlease.dev/inject: queues
      annotations:
        leaderlease.dev/shards: queues
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: leaderlease/agent:0.15.0
          imagePullPolicy: IfNotPresent
          command: [python3, -u, /app/app.py]
          # The sidecar takes shards only while this port is open.
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 64Mi}
          volumeMounts:
            - {name: app, mountPath: /app, readOnly: true}
      volumes:
        - name: app
          configMap: {name: workers}
