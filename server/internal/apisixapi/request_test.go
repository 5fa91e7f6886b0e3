package apisixapi_test

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestRequest_AKeyForOneGroupNeedsNoGroupInTheURL(t *testing.T) {
	t.Parallel()
	s := start(t)
	_, err := s.admin.CreateGroup(s.asAdmin(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "third", Labels: map[string]string{"team": "a"}}})
	must(t, err)
	for name, c := range map[string]struct {
		grant *musterv1.Grant
		want  string // the group, or "" for none
	}{
		"one":          {&musterv1.Grant{Groups: []string{"edge"}}, "edge"},
		"with-default": {&musterv1.Grant{Groups: []string{"edge", "default"}}, "default"},
		"two-others":   {&musterv1.Grant{Groups: []string{"edge", "third"}}, ""},
		"selector":     {&musterv1.Grant{Labels: map[string]string{"team": "a"}}, ""},
		"all":          {&musterv1.Grant{AllGroups: true}, "default"},
	} {
		sum := sha256.Sum256([]byte(name))
		c.grant.Role = musterv1.Role_ROLE_EDITOR
		_, err := s.access.CreateApiKey(s.asAdmin(), &musterv1.CreateApiKeyRequest{Key: &musterv1.ApiKey{Name: name, Sha256: sum[:], Grant: c.grant}})
		must(t, err)
		got := s.do("PUT", "/apisix/admin/consumers/"+name, "{}", http.Header{"Authorization": {"Bearer " + name}})
		if c.want == "" && (got.status != http.StatusNotFound || !match("...base URL /groups/GROUP...", got.at("/error_msg"))) {
			t.Errorf("%s: got %d %s", name, got.status, got.body)
		}
		for _, group := range []string{"default", "edge", "third"} {
			s.want(map[bool]int{true: 200, false: 404}[group == c.want], "GET", fmt.Sprintf("/groups/%s/apisix/admin/consumers/%s", group, name), "")
		}
	}
}

func TestRequest_AcceptsWhatAPISIXAndItsProxyAccept(t *testing.T) {
	t.Parallel()
	s := start(t)
	cert, key := certificate(t)
	for _, url := range []string{"/apisix/admin/ssls/", "/groups/edge//apisix/admin/ssls", "/groups/edge/apisix/admin/ssl/1"} {
		got := s.do("PUT", url, "{\n\t\"id\": 1, \"desc\": \"a\\\"\\\\\",\r\n\"sni\": \"a.example\", \"cert\": \""+cert+"\", \"key\": \""+key+"\"}", nil)
		if got.at("/value/cert") != cert || got.at("/value/desc") != `a"\` {
			t.Errorf("%s: got %d %s", url, got.status, got.body)
		}
	}
	if got := s.do("HEAD", "/groups/edge/apisix/admin", "", http.Header{"Authorization": nil}); got.status != http.StatusOK {
		t.Errorf("the probe got %d", got.status)
	}
	for _, body := range []string{"{\"desc\": \"a\\\n\"}", "{\"desc\": \"a\n}", "{\"desc\": \"a\n\\"} {
		if got := s.want(400, "PUT", "/apisix/admin/consumers/a", body); !match("the request body is not valid JSON...", got.at("/error_msg")) {
			t.Errorf("%q: got %s", body, got.body)
		}
	}
}
