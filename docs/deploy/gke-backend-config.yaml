# Lets GKE's Ingress check /readyz instead of the WebSocket port. It has not been tested on GKE.
# Your firewall must let the health checks reach port 9464. Apply this file, and add these values to the Helm chart:
#   service:
#     annotations:
#       cloud.google.com/backend-config: '{"default": "shoalmq"}'
#       cloud.google.com/neg: '{"ingress": true}'     # container-native load balancing sends the check to the pod's own port
apiVersion: cloud.google.com/v1
kind: BackendConfig
metadata: { name: shoalmq }
spec:
  healthCheck: { type: HTTP, port: 9464, requestPath: /readyz }
