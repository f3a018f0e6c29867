"""``kubectl leaderlease``: the commands of the CLI, run through kubectl with the rights of the user's kubeconfig."""
