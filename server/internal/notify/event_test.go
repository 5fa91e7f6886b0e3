package notify

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestQuoted_LeavesNoMarkup(t *testing.T) {
	for text, want := range map[string]string{
		"12.5% of 80 requests":        "`12.5% of 80 requests`",
		"<!channel> <@U1>":            "`‹!channel› ‹@\u200bU1›`",
		"@all @@here":                 "`@\u200ball @\u200b@\u200bhere`",
		"<https://a.example|sign in>": "`‹https:\u200b//a.\u200bexample|sign in›`",
		"a` [b](c) `d":                "`a' [b](c) 'd`",
		"a\n\n# b\u2028c\u202e":       "`a  # b c`",
		" \n":                         "",
	} {
		if got := quoted("", text); got != want {
			t.Errorf("quoted(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestCut_KeepsBothEnds(t *testing.T) {
	got := cut("start" + strings.Repeat("ä", 5000) + "end")
	if utf8.RuneCountInString(got) != maxText || !strings.HasPrefix(got, "startä") || !strings.HasSuffix(got, "äend") {
		t.Errorf("got %q", got)
	}
}

// The values are the test vector of the Standard Webhooks libraries.
func TestSigned_MatchesTheStandard(t *testing.T) {
	key, err := keyIn(secretPrefix + "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
	h := signed(key, "msg_p5jXN8AQM9LWM0D4loKWxJek", time.Unix(1614265330, 0), []byte(`{"test": 2432232314}`))
	if err != nil || h.Get("webhook-signature") != "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" || h.Get("webhook-timestamp") != "1614265330" {
		t.Errorf("%v, %v", h, err)
	}
}
