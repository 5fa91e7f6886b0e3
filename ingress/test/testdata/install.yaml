apiVersion: v1
kind: Namespace
metadata: {name: muster}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: envoy, namespace: muster}
spec:
  selector: {matchLabels: {app: envoy}}
  template:
    metadata: {labels: {app: envoy}}
    spec:
      hostNetwork: true
      containers: [{name: envoy, image: "envoy:v1.40.2"}]
---
apiVersion: v1
kind: Service
metadata: {name: envoy, namespace: muster}
spec:
  selector: {app: envoy}
  ports: [{name: http, port: 80, targetPort: 9080}, {name: https, port: 443, targetPort: 9443}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: muster}
spec: {controllerName: github.com/musterhq/muster/edge}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: muster}
spec: {controller: github.com/musterhq/muster/edge}
