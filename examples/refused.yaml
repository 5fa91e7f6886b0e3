# Raw xDS messages are delivered unchanged, and every data plane refuses this one: an
# EDS cluster that does not say where its endpoints come from. See who refuses it,
# and why, with `muster dp status`.
xds_resources:
  - id: broken
    resource:
      "@type": type.googleapis.com/envoy.config.cluster.v3.Cluster
      name: broken
      type: EDS
