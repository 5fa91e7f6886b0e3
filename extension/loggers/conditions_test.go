package loggers

import (
	"encoding/json"
	"testing"
	"time"
)

func TestConditions(t *testing.T) {
	v := &view{Record: &Record{URI: "/Orders?x=1", Status: 503, Client: "10.1.2.3", Duration: 1500 * time.Millisecond}}
	for text, want := range map[string]bool{
		`[]`: true,
		`[["status", "==", 503], ["arg_x", "in", [1, 2]]]`:    true,
		`[["status", "==", 503], ["arg_x", "~=", "1"]]`:       false,
		`[["status", ">", 503]]`:                              false,
		`[["status", "<=", "503"]]`:                           true,
		`[["request_time", ">", 1.2]]`:                        true,
		`[["upstream_response_time", "<", 1]]`:                false,
		`[["uri", "~~", "^/orders"]]`:                         false,
		`[["uri", "~*", "^/orders"]]`:                         true,
		`[["remote_addr", "ipmatch", ["::1", "10.0.0.0/8"]]]`: true,
		`[["remote_addr", "!", "ipmatch", "10.1.2.3"]]`:       false,
		`["OR", ["status", "<", 400], ["arg_x", "==", 1]]`:    true,
		`["!OR", ["status", "<", 400], ["arg_x", "==", 1]]`:   false,
		`["!AND", ["status", "<", 400], ["arg_x", "==", 1]]`:  true,
	} {
		var c conditions
		if err := json.Unmarshal([]byte(text), &c); err != nil || v.meets(c) != want {
			t.Errorf("%s is not %t (error: %v)", text, want, err)
		}
	}
}
