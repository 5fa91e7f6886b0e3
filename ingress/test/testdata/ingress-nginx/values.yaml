controller:
  ingressClassResource: {enabled: true}
