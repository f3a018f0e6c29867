# Locks by key, and two pods that take turns with the key report-42 over HTTP:
#   kubectl apply -f examples/locks.yaml
#   kubectl logs -l app=reporters -c app --prefix -f
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: jobs
spec:
  keys: true
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: reporters
data:
  app.py: |
    import contextlib, json, os, signal, sys, time, urllib.error, urllib.request

    SIDECAR = os.environ.get("LEADERLEASE_URL", "http://localhost:4040")
    DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # ignores HTTP_PROXY
    KEY = "report-42"
    WORK_S = 0.5

    def work(key, term):
        time.sleep(0.4)  # Work for at most WORK_S, and send the term with each write.

    def now():
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def post(path, **body):
        with DIRECT.open(SIDECAR + path, json.dumps(body).encode(), timeout=10) as answer:
            return json.load(answer)

    def report():
        lock = post("/v1/locks", name=f"jobs/{KEY}", wait="2s")  # 423 if it is still locked then
        try:
            print(time.strftime("%H:%M:%S"), f"I hold {KEY}, under term {lock['term']}")
            for _ in range(10):
                asked_at = now()  # the time counts from before the request
                found = post(f"/v1/locks/{lock['id']}/refresh")  # 410 if the lock has ended
                if now() + WORK_S > asked_at + found["remaining_ms"] / 1000:
                    raise TimeoutError("too little time remains")
                work(KEY, lock["term"])
        finally:
            with contextlib.suppress(OSError):  # without a refresh, the lock ends by itself
                post(f"/v1/locks/{lock['id']}/release")

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # releases the lock
    while True:
        try:
            report()
        except urllib.error.HTTPError as error:
            print(time.strftime("%H:%M:%S"), error.code, error.read().decode().strip())
        except OSError as error:
            print(time.strftime("%H:%M:%S"), error)
        time.sleep(1)
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: reporters
spec:
  replicas: 2
  selector:
    matchLabels: {app: reporters}
  template:
    metadata:
      labels:
        app: reporters
        leaderlease.dev/inject: jobs
      annotations:
        leaderlease.dev/locks: jobs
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
          configMap: {name: reporters}
