apiVersion: v2
name: muster
description: Servers, data planes and the Ingress and Gateway API controller of muster
version: 0.1.0
appVersion: devel
kubeVersion: ">=1.30.0-0"
