package translate

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// servedKind is the kind of the objects that [Kind.Served] returns.
const servedKind = "APIResource"

// Served returns the object that records in a Cluster in which version its API server serves the kind.
func (k Kind) Served(version string) *Object {
	return &Object{TypeMeta: metav1.TypeMeta{Kind: servedKind, APIVersion: k.Group + "/" + version}, ObjectMeta: metav1.ObjectMeta{Name: k.Name}}
}

// supportedVersion is false if the cluster has a kind of the Gateway API only in an older version.
func (t *translator) supportedVersion() metav1.Condition {
	var older []string
	for _, o := range t.all(servedKind) {
		if version, found := strings.CutPrefix(o.APIVersion, gatewayv1.GroupName+"/"); found && version != "v1" {
			older = append(older, o.Name+" "+version)
		}
	}
	if len(older) == 0 {
		return condition("SupportedVersion", nil)
	}
	return condition("SupportedVersion", faultf("UnsupportedVersion",
		"these kinds are honoured, but in versions older than v1: %s; install the CRDs of Gateway API v1.6", strings.Join(older, ", ")))
}

// upgradePolicy gives a BackendTLSPolicy of v1alpha2 the fields of later versions.
func upgradePolicy(fields object) {
	spec, _ := fields["spec"].(object)
	if target := spec["targetRef"]; target != nil {
		spec["targetRefs"] = []any{target}
	}
	if tls, found := spec["tls"].(object); found {
		spec["validation"] = object{"hostname": tls["hostname"], "caCertificateRefs": tls["caCertRefs"], "wellKnownCACertificates": tls["wellKnownCACerts"]}
	}
}
