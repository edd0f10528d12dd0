# The gate checks the manifests and docker-compose.yml with these rules.
extends: default
# Helm's templates are no YAML. The tests check what it makes of them.
ignore: [cluster/kubernetes/rollcall/templates/]
rules:
  line-length: {max: 130, allow-non-breakable-inline-mappings: true}
  # Helm does not indent the lists that it merges.
  indentation: {indent-sequences: whatever}
  # No spaces inside braces: `{app: rollcall}`.
  braces: {max-spaces-inside: 0}
  document-start: disable
  comments: {min-spaces-from-content: 1}
