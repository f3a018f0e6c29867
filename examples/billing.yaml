# A lease, and three pods of which one leads:
#   kubectl apply -f examples/billing.yaml
#   kubectl get ll -w
#   kubectl logs -l app=billing -c app --prefix -f
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: billing
spec:
  leaseDuration: 3s
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: billing
data:
  # Asks its sidecar who leads, and says what it does. A real one sends the term along with every write that it makes,
  # and what it writes to refuses smaller terms.
  app.py: |
    import http.server, json, os, signal, threading, time, urllib.request

    SIDECAR = os.environ.get("LEADERLEASE_URL", "http://localhost:4040")
    DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # ignores HTTP_PROXY
    WAIT_S = 1
    running, told, leads, stop_at = True, None, False, 0

    def now():
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def stop(*_):
        global running
        running = False

    def ask(path="/", data=None, timeout=WAIT_S):
        try:
            with DIRECT.open(SIDECAR + path, data, timeout) as answer:
                return json.load(answer)
        except (OSError, ValueError) as error:
            return {"leader": "", "is_leader": False, "term": 0, "failure": f"cannot ask the sidecar: {error}"}

    def release(term):  # call it when the work has ended: the next pod then leads at once
        ask(f"/v1/leases/billing/release?term={term}", b"")

    signal.signal(signal.SIGTERM, stop)
    probed = http.server.ThreadingHTTPServer(("", 8080), http.server.BaseHTTPRequestHandler)
    threading.Thread(target=probed.serve_forever, daemon=True).start()
    while running:
        # The sidecar can hang, so a leader stops by its own clock, one pause and a margin before the deadline.
        asked_at = now()
        found = ask(timeout=min(WAIT_S, max(0.01, stop_at - asked_at)) if leads else WAIT_S)
        stop_at = asked_at + (found.get("remaining_ms") or 0) / 1000 - 0.3
        leads = found.get("is_leader") and now() < stop_at
        says = (leads, found.get("term"), found.get("failure") or f"{found.get('leader') or 'nobody'} leads")
        if says != told:
            role = f"I lead, under term {says[1]}" if leads else f"I stand by; {says[2]}"
            print(time.strftime("%H:%M:%S"), role, flush=True)
            told = says
        if found.get("state") == "stepping_down":
            release(found["term"])
        time.sleep(0.2)
    release(ask()["term"])
    print("ended", flush=True)
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing
spec:
  replicas: 3
  selector:
    matchLabels: {app: billing}
  template:
    metadata:
      labels:
        app: billing
        leaderlease.dev/inject: billing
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
          # The sidecar watches this port, and steps down if it closes.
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
          configMap: {name: billing}
