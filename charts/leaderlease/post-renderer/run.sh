# Calls `leaderlease inject`. The file has no execute bit, because `helm package` would drop it.

# The variable names the nodes as seen from this machine. It would make the command inject them into the pods.
unset LEADERLEASE_ENDPOINTS

# Helm 4 discards a post-renderer's standard error, even if it fails. So use Helm's own, or else the terminal.
for messages in "/proc/$PPID/fd/2" /dev/tty; do
    if (: >>"$messages") 2>/dev/null; then
        exec 2>>"$messages"
        break
    fi
done
exec leaderlease inject "$@"
