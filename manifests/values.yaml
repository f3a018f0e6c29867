# What manifests/install.yaml is rendered with: without Helm, certificates are made in the cluster.
tls: {mode: job, job: {keep: true, schedule: "*/5 * * * *"}}
# kustomization.yaml has the definitions from their source, manifests/crd.
crds: {enabled: false}
tests: {enabled: false}
