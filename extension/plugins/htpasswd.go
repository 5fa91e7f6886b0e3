package plugins

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"time"

	"github.com/tg123/go-htpasswd"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

// Password hashes are slow by design, and anybody can ask for one to be computed.
const (
	maxPassword   = 255 // bytes, as in htpasswd; apr1 takes longer for longer ones
	maxWaiting    = 128 // requests of one configuration
	maxWait       = 10 * time.Second
	rememberedFor = 3600 // seconds
)

// passwords is what all configurations of htpasswd-auth share.
type passwords struct {
	hashing  chan struct{} // a slot for each hash that may be computed at once
	verified *store[struct{}]
}

func newPasswords() *passwords {
	return &passwords{hashing: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/4)), verified: newStore[struct{}](8 << 20)}
}

type htpasswdAuth struct {
	*passwords `json:"-"`
	Users      []struct{ Username, Hash string }
	Realm      string
	Hide       bool `json:"hide_credentials"`

	byName map[string]htpasswdUser
	// Only the request that has the turn competes for a slot, so that a flood on one route delays the
	// logins of another by one hash.
	waiting, turn chan struct{}
}

type htpasswdUser struct {
	htpasswd.EncodedPasswd
	hash string
}

func (p *htpasswdAuth) prepare() error {
	p.byName, p.waiting, p.turn = map[string]htpasswdUser{}, make(chan struct{}, maxWaiting), make(chan struct{}, 1)
	for i, u := range p.Users {
		parse := htpasswd.AcceptBcrypt
		if strings.HasPrefix(u.Hash, htpasswd.PrefixCryptApr1) {
			parse = htpasswd.AcceptMd5
		}
		encoded, _ := parse(u.Hash) // its error quotes the hash
		if encoded == nil {
			return fmt.Errorf("users[%d].hash is neither bcrypt nor apr1", i)
		}
		p.byName[u.Username] = htpasswdUser{encoded, u.Hash}
	}
	return nil
}

func (p *htpasswdAuth) Request(ctx context.Context, r *extension.Request) *extension.Response {
	name, password, given := (&http.Request{Header: r.Header}).BasicAuth()
	status := http.StatusUnauthorized
	if user, known := p.byName[name]; given && known && len(password) <= maxPassword && len(r.Header["Authorization"]) == 1 {
		status = p.verify(ctx, user, password)
	}
	if status != http.StatusOK {
		refusal := extension.Text(status, "")
		if status == http.StatusUnauthorized {
			refusal.Header.Set("WWW-Authenticate", `Basic realm="`+p.Realm+`"`)
		}
		return refusal
	}
	r.Header.Set(wire.UserHeader, name)
	r.Header.Add(wire.AskHeader, wire.UserHeader)
	if p.Hide {
		r.Header.Del("Authorization")
	}
	return nil
}

// verify returns 200 for the user's password, 401 for another, and 503 if too many wait to be verified.
func (p *htpasswdAuth) verify(ctx context.Context, user htpasswdUser, password string) int {
	key := keyOf(user.hash, password)
	if _, found := p.verified.get(key); found {
		return http.StatusOK
	}
	select {
	case p.waiting <- struct{}{}:
		defer func() { <-p.waiting }()
	default:
		return http.StatusServiceUnavailable
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	for _, slots := range []chan struct{}{p.turn, p.hashing} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return http.StatusServiceUnavailable
		}
	}
	// A browser sends several requests at once, and an earlier one may have been verified meanwhile.
	if _, found := p.verified.get(key); !found && !user.MatchesPassword(password) {
		return http.StatusUnauthorized
	}
	p.verified.put(key, struct{}{}, 0, rememberedFor)
	return http.StatusOK
}
