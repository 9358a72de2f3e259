# A configuration to begin with. Copy it, remove the # before the lines that you need, and start the broker:
#
#   shoalmq check-config --config shoalmq.yaml
#   shoalmq start --config shoalmq.yaml
#
# As it is, it serves only this machine. docs/configuration.md has an entry for every key.

node:
  # Sessions, retained messages and users are kept here. The systemd unit needs /var/lib/shoalmq.
  dataDir: ./data
  # Near this much memory, the node slows publishers down. In a container it finds the limit by itself.
  #memoryBytesMax: 512MiB

listeners:
  tcp:
    port: 1883
  ws:
    port: 8080
  # TLS needs "enabled" as well as the certificate. Renewed files are read without a restart.
  # To let other machines connect only by TLS, also delete the sections tcp and ws above.
  #tls:
  #  enabled: true
  #  port: 8883
  #  certFile: host.pem
  #  keyFile: host.key

auth:
  # With a source of logins, the listeners serve other machines too. Add users with "shoalmq users set NAME".
  #login: [{ kind: users }]
  # The rules of "shoalmq acl set" apply at once. This line also denies everything in the tenants that have no allow rule.
  #rights: [{ kind: rules }]

limits:
  # A client that sends a larger packet is disconnected.
  #packetBytesMax: 1MiB

archive:
  # The messages of these topics are recorded for later searches. The files are neither replicated nor backed up.
  #filters: ['plant/#']
  # The oldest files are deleted beyond this age, or beyond this size on each node.
  #keepDays: 7
  #bytesMax: 1GiB

log:
  # The log goes to standard error. The levels are debug, info, warn, error and silent.
  level: info
