# All that the controller needs. The tests run it with no more.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: muster-ingress}
rules:
  - {apiGroups: [""], resources: [namespaces, services, secrets, configmaps], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [muster-ingress-edge], verbs: [list]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingressclasses, ingresses], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch]}
  - {apiGroups: [configuration.konghq.com], resources: [kongclusterplugins], verbs: [list, watch]}
  - {apiGroups: [gateway.envoyproxy.io], resources: [securitypolicies, clienttrafficpolicies, envoyextensionpolicies], verbs: [list, watch]}
  - {apiGroups: [gateway.kgateway.dev], resources: [trafficpolicies], verbs: [list, watch]}
  - {apiGroups: [kuadrant.io], resources: [authpolicies], verbs: [list, watch]}
  - {apiGroups: [security.istio.io], resources: [authorizationpolicies], verbs: [list, watch]}
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses, gateways, listenersets, httproutes, grpcroutes, tlsroutes, tcproutes, referencegrants, backendtlspolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses/status, gateways/status, listenersets/status, httproutes/status, grpcroutes/status, tlsroutes/status, tcproutes/status, backendtlspolicies/status]
    verbs: [patch]
  - apiGroups: [apisix.apache.org]
    resources: [apisixroutes, apisixtlses, apisixconsumers, apisixpluginconfigs, apisixglobalrules, apisixupstreams, pluginconfigs,
      consumers, gatewayproxies, backendtrafficpolicies, httproutepolicies, l4routepolicies]
    verbs: [list, watch]
  - apiGroups: [apisix.apache.org]
    resources: [apisixroutes/status, apisixtlses/status, apisixconsumers/status, apisixpluginconfigs/status, apisixglobalrules/status,
      consumers/status, backendtrafficpolicies/status, httproutepolicies/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: muster-ingress, namespace: muster}
rules:
  - {apiGroups: [""], resources: [services], verbs: [create, patch, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [muster-ingress-edge], verbs: [get, update]}
  - {apiGroups: [apps], resources: [deployments], resourceNames: [envoy], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: muster-ingress}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-ingress}
subjects: [{kind: User, name: controller}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: muster-ingress, namespace: muster}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-ingress}
subjects: [{kind: User, name: controller}]
