package node

// ExposedToUploads remains until server/internal/doctor stops using it.
const ExposedToUploads = "any client can use up this Envoy's heap with refused uploads"
