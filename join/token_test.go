package join

import (
	"crypto/sha256"
	"net"
	"reflect"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func anyToken(t *rapid.T) Token {
	token := Token{
		Secret:    [secretSize]byte(rapid.SliceOfN(rapid.Byte(), secretSize, secretSize).Draw(t, "secret")),
		Authority: [sha256.Size]byte(rapid.SliceOfN(rapid.Byte(), sha256.Size, sha256.Size).Draw(t, "authority")),
	}
	for _, host := range rapid.SliceOfN(rapid.StringMatching(`[a-z0-9.-]{1,20}|[0-9a-f]{1,4}::1`), 0, 4).Draw(t, "hosts") {
		token.Servers = append(token.Servers, net.JoinHostPort(host, strconv.Itoa(rapid.IntRange(1, 65535).Draw(t, "port"))))
	}
	return token
}

func TestToken_SurvivesBeingPasted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		token, space := anyToken(t), rapid.StringMatching(`[ \t\r\n]*`)
		got, err := ParseToken(space.Draw(t, "before") + token.String() + space.Draw(t, "after"))
		if err != nil || !reflect.DeepEqual(got, token) {
			t.Fatalf("%+v became %+v, %v", token, got, err)
		}
	})
}

func TestToken_TellsWhenItsGroupWasCreated(t *testing.T) {
	plain, created := Token{Secret: [secretSize]byte([]byte("all of it's random"))}, time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)
	token, err := ParseToken(plain.ForGroup(created.Add(time.Millisecond)).String())
	if err != nil || !token.GroupCreated().Equal(created) || string(token.Secret[:12]) != "all of it's " {
		t.Errorf("%q has the time %s: %v", token.Secret, token.GroupCreated(), err)
	}
	if !plain.GroupCreated().IsZero() || !plain.ForGroup(time.Now().AddDate(1, 0, 0)).GroupCreated().IsZero() {
		t.Error("a random secret is taken for a time")
	}
}

// A token that was cut short may have lost addresses, but never a part of its secret or its pin.
func TestToken_TruncatedKeepsSecretAndPinOrIsRefused(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		token := anyToken(t)
		text := token.String()
		for n := range len(text) {
			if got, err := ParseToken(text[:n]); err == nil && (got.Secret != token.Secret || got.Authority != token.Authority) {
				t.Fatalf("%d of %d characters gave %+v", n, len(text), got)
			}
		}
	})
}
