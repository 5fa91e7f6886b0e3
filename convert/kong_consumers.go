package convert

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

type kongConsumer struct {
	*value
	username string
	groups   []string
	plugins  kongPlugins
}

// kongCredentials are the sections with what consumers prove themselves by.
var kongCredentials = []struct {
	section, plugin string
	fields          map[string]string // Kong's names to APISIX's
}{
	{"keyauth_credentials", "key-auth", map[string]string{"key": "key"}},
	{"basicauth_credentials", "basic-auth", map[string]string{"username": "username", "password": "password"}},
	{"jwt_secrets", "jwt-auth", map[string]string{"key": "key", "secret": "secret", "algorithm": "algorithm", "rsa_public_key": "public_key"}},
	{"hmacauth_credentials", "hmac-auth", map[string]string{"username": "key_id", "secret": "secret_key"}},
}

func (k *kong) readConsumers() {
	taken := map[string]bool{}
	for _, v := range k.all("consumers") {
		v.ignore("id", "created_at", "updated_at")
		c := &kongConsumer{value: v, plugins: kongPlugins{}}
		wanted := cmp.Or(v.get("username").text(), v.get("custom_id").text(), v.get("id").text())
		c.username = notInUsernames.ReplaceAllString(wanted, "_")
		for n := 2; taken[c.username]; n++ {
			c.username = notInUsernames.ReplaceAllString(wanted, "_") + "_" + strconv.Itoa(n)
		}
		taken[c.username] = true
		if c.username != wanted {
			k.left(v, "is renamed to "+c.username+": usernames may contain only letters, digits, - and _", "")
		}
		for _, group := range append(v.get("acls").items(), v.get("groups").items()...) {
			group.ignore("id", "created_at", "tags")
			c.groups = append(c.groups, cmp.Or(group.get("group").text(), group.get("name").text(), group.text()))
		}
		k.consumers = append(k.consumers, c)
	}
	for _, group := range k.all("consumer_groups") {
		group.ignore("id", "created_at", "updated_at")
		k.groups = append(k.groups, &kongConsumer{value: group, username: group.get("name").text(), plugins: kongPlugins{}})
		for _, member := range group.get("consumers").items() {
			for _, c := range k.consumers {
				if c.names(member) {
					c.groups = append(c.groups, group.get("name").text())
				}
			}
		}
	}
	for _, entry := range k.all("acls") {
		for _, c := range k.consumers {
			if c.names(entry.get("consumer")) {
				c.groups = append(c.groups, entry.get("group").text())
			}
		}
	}
}

var notInUsernames = regexp.MustCompile(`[^A-Za-z0-9_-]`)

// members returns who is in one of the groups. Consumers count by their names, too.
func (k *kong) members(groups []string) []string {
	var members []string
	for _, c := range k.consumers {
		if slices.ContainsFunc(c.groups, func(g string) bool { return slices.Contains(groups, g) }) {
			members = append(members, c.username)
		}
	}
	return members
}

// writeGroups writes the groups of consumers that have plugins.
func (k *kong) writeGroups() {
	for _, g := range k.groups {
		group := &musterv1.ConsumerGroup{Id: groupID(g.username), Name: g.username, Labels: labels(g.get("tags")), Plugins: plugins{}}
		for _, p := range g.plugins.sorted() {
			k.place(group.GetPlugins(), resource.WhereConsumerGroup, p, auth{known: true, consumer: true})
		}
		if len(group.GetPlugins()) > 0 {
			k.emit(&musterv1.Resource{Kind: &musterv1.Resource_ConsumerGroup{ConsumerGroup: group}}, g.value)
		}
	}
}

func groupID(name string) string { return notInUsernames.ReplaceAllString(name, "_") }

// groupOf is the id of the first of a consumer's groups that has plugins.
func (k *kong) groupOf(c *kongConsumer) string {
	for _, name := range c.groups {
		id := groupID(name)
		if _, written := k.places[resource.Key{Kind: musterv1.Kind_KIND_CONSUMER_GROUP, ID: id}]; written {
			return id
		}
	}
	return ""
}

func (k *kong) writeConsumers() {
	k.writeGroups()
	for _, c := range k.consumers {
		consumer := &musterv1.Consumer{Username: c.username, Labels: labels(c.get("tags")), Plugins: plugins{}, GroupId: k.groupOf(c)}
		if id := c.get("custom_id").text(); id != "" && id != c.username {
			if consumer.Labels == nil {
				consumer.Labels = map[string]string{}
			}
			consumer.Labels["custom_id"] = id
		}
		for _, p := range c.plugins.sorted() {
			k.place(consumer.GetPlugins(), resource.WhereConsumer, p, auth{known: true, consumer: true})
		}
		if len(consumer.GetPlugins()) == 0 {
			consumer.Plugins = nil
		}
		k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: consumer}}, c.value)
		for _, kind := range kongCredentials {
			n := 0
			for _, v := range append(c.get(kind.section).items(), k.credentialsOf(c, kind.section)...) {
				n++
				k.credential(c, v, kind.plugin, kind.fields, n)
			}
		}
	}
}

// credentialsOf returns those that stand beside the consumers.
func (k *kong) credentialsOf(c *kongConsumer, section string) []*value {
	return slices.DeleteFunc(k.all(section), func(v *value) bool { return !c.names(v.get("consumer")) })
}

func (k *kong) credential(c *kongConsumer, v *value, plugin string, fields map[string]string, n int) {
	v.ignore("id", "created_at", "tags", "ttl", "consumer")
	config := map[string]any{}
	for from, to := range fields {
		text := v.get(from).text()
		if kongReference.MatchString(text) {
			k.left(v, "is skipped: its "+from+" is a reference, which would be used literally as the "+from, "--env substitutes environment variables; replace other references with their values")
			return
		}
		if text != "" {
			config[to] = text
		}
	}
	if plugin == "basic-auth" && hashedPassword.MatchString(v.get("password").text()) {
		k.left(v, "is skipped: its password is a hash, which only Kong can check", "write the password itself")
		return
	}
	name := strings.TrimSuffix(plugin, "-auth")
	if n > 1 {
		name += "-" + strconv.Itoa(n)
	}
	into := plugins{}
	k.add(into, resource.WhereCredential, plugin, config, v)
	if len(into) == 0 {
		return
	}
	k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Credential{Credential: &musterv1.Credential{
		Id: resource.GeneratedID(c.username, name), Consumer: c.username, Name: name, Plugins: map[string]*structpb.Struct(into),
	}}}, v)
}

// kongReference matches what decK or Kong replace by a value.
var kongReference = regexp.MustCompile(`^\{vault://|\$\{\{`)

// hashedPassword matches what Kong's Admin API gives back in place of a password.
var hashedPassword = regexp.MustCompile(`^[0-9a-f]{40}$`)

// certificates writes certificates with the names that are served with them.
func (k *kong) certificates() {
	for _, v := range k.all("certificates") {
		v.ignore("id", "created_at", "updated_at", "ws_id")
		ssl := &musterv1.Ssl{Cert: v.get("cert").text(), Key: v.get("key").text(), Labels: labels(v.get("tags"))}
		for _, sni := range append(v.get("snis").items(), k.snisOf(v)...) {
			sni.ignore("id", "created_at", "tags", "certificate")
			ssl.Snis = append(ssl.Snis, cmp.Or(sni.get("name").text(), sni.text()))
		}
		if other := v.get("cert_alt").text(); other != "" {
			ssl.Certs, ssl.Keys = []string{other}, []string{v.get("key_alt").text()}
		}
		if len(ssl.GetSnis()) == 0 {
			ssl.Type, ssl.Id = "client", k.clientCertificate(v.get("id"))
		} else {
			ssl.Id = resource.GeneratedID(strings.Join(ssl.GetSnis(), ","))
		}
		k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}, v)
	}
}

func (k *kong) snisOf(certificate *value) []*value {
	return slices.DeleteFunc(k.all("snis"), func(sni *value) bool { return !certificate.names(sni.get("certificate")) })
}

// clientCertificate is the id of the ssl that a reference to a certificate means.
func (k *kong) clientCertificate(reference *value) string {
	return "client-" + cmp.Or(reference.get("id").text(), reference.text())
}
