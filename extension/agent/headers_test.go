package agent

import (
	"net/http"
	"testing"
)

func TestMutation_KeepsEnvoyFromTypingAnUntypedAnswer(t *testing.T) {
	set := mutation(nil, http.Header{"Content-Type": nil}).GetSetHeaders()
	if len(set) != 1 || set[0].GetHeader().GetKey() != "content-type" || len(set[0].GetHeader().GetRawValue()) != 0 {
		t.Errorf("got %v, want an empty content-type", set)
	}
}
