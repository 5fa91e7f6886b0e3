apiVersion: v2
name: ingress-nginx
description: Stands in for the chart of ingress-nginx. It has only the IngressClass.
version: 1.0.0
