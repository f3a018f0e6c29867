# A Helm 4 plugin that passes any chart through `leaderlease inject`. It is in this chart, so that every release has it.
apiVersion: v1
type: postrenderer/v1
name: leaderlease
version: 0.15.0
runtime: subprocess
runtimeConfig:
  platformCommand:
    - {command: sh, args: ["${HELM_PLUGIN_DIR}/run.sh"]}
    - {os: windows, command: leaderlease, args: [inject]}
