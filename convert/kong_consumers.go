package convert

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// kongConsumer is a consumer, whose name is its username here, or a consumer group.
type kongConsumer struct {
	kongObject
	acls   []string
	groups []*kongConsumer
	// credentials are those of the top-level sections, by section.
	credentials map[string][]*value
	class       *kongClass
	// anonymous is set if a plugin uses the consumer for callers without credentials.
	anonymous bool
}

// kongClass is the consumers that are in the same ACL groups and consumer groups. It becomes one
// consumer group: a consumer can be in only one here, and routes then list groups instead of all members.
type kongClass struct {
	id, name string
	groups   []*kongConsumer
	// from is its first member. lost is set if the groups have lost a guard.
	from *value
	lost bool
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

// kongIdentityHeaders are the headers about the caller that Kong's authentication and acl write, and that
// muster does not protect by itself.
var kongIdentityHeaders = []string{"X-Anonymous-Consumer", "X-Consumer-Groups", "X-Consumer-ID"}

func (k *kong) readConsumers() {
	for _, v := range k.all("consumer_groups") {
		v.ignore("id", "created_at", "updated_at", "tags")
		g := &kongConsumer{kongObject: kongObject{value: v, name: v.get("name").text(), plugins: kongPlugins{}}}
		g.refuseUnread("plugins", "consumers")
		k.groups = append(k.groups, g)
		k.groupsByName.add(v, g)
	}
	all := k.all("consumers")
	for i, name := range k.usernames(all) {
		k.readConsumer(all[i], name)
	}
	for _, g := range k.groups {
		for _, member := range g.get("consumers").items() {
			if c := k.owner(member, member); c != nil {
				c.groups = append(c.groups, g)
			}
			member.ignore("id", "username", "custom_id", "tags", "created_at")
		}
	}
	for _, entry := range k.all("acls") {
		if c := k.owner(entry, entry.get("consumer")); c != nil {
			c.readACL(entry)
		} else {
			k.whole.refuse(entry, "an acl may deny the consumer that it means")
		}
	}
	for _, kind := range kongCredentials {
		for _, v := range k.all(kind.section) {
			if c := k.owner(v, v.get("consumer")); c != nil {
				c.credentials[kind.section] = append(c.credentials[kind.section], v)
			}
		}
	}
}

// usernames returns a valid and distinct name for each consumer. Valid usernames are given out first, so
// that no other consumer gets one of them.
func (k *kong) usernames(consumers []*value) []string {
	names, taken := make([]string, len(consumers)), map[string]int{}
	for i, v := range consumers {
		if name := v.get("username").text(); name != "" && taken[name] == 0 && !notInUsernames.MatchString(name) {
			names[i], taken[name] = name, 1
		}
	}
	for i, v := range consumers {
		if names[i] != "" {
			continue
		}
		wanted := cmp.Or(v.get("username").text(), v.get("custom_id").text(), v.get("id").text())
		valid := notInUsernames.ReplaceAllString(wanted, "_")
		for names[i] = valid; taken[names[i]] > 0; names[i] = valid + "_" + strconv.Itoa(taken[valid]) {
			taken[valid]++
		}
		if taken[names[i]]++; valid != wanted {
			k.left(v, "is renamed to "+names[i]+", also in X-Consumer-Username: usernames may contain only letters, digits, - and _", "")
		} else if names[i] != wanted {
			k.left(v, "is renamed to "+names[i]+", also in X-Consumer-Username: another consumer has its name", "")
		}
	}
	return names
}

func (k *kong) readConsumer(v *value, name string) {
	v.ignore("created_at", "updated_at", "ws_id", "type", "username_lower", "_comment", "_ignore")
	v.get("tags").texts()
	c := &kongConsumer{kongObject: kongObject{value: v, name: name, plugins: kongPlugins{}}, credentials: map[string][]*value{}}
	for _, entry := range v.get("acls").items() {
		c.readACL(entry)
	}
	for _, reference := range v.get("groups").items() {
		g := k.groupsByName.find(reference)
		if reference.ignore("id", "name", "tags", "created_at"); g == nil {
			c.refuse(reference, "its consumer group is not in the files, and may restrict access")
			continue
		}
		c.groups = append(c.groups, g)
	}
	later := []string{"plugins", "oauth2_credentials", "mtls_auth_credentials", "keyauth_enc_credentials"}
	for _, kind := range kongCredentials {
		later = append(later, kind.section)
	}
	k.consumers = append(k.consumers, c)
	k.consumersByName.add(v, c)
	c.refuseUnread(later...)
}

func (c *kongConsumer) readACL(entry *value) {
	entry.ignore("id", "created_at", "updated_at", "tags")
	group := cmp.Or(entry.get("group").text(), entry.text())
	if c.acls = append(c.acls, group); kongReference.MatchString(group) {
		c.refuse(entry, "its ACL group is a reference, and an acl may deny the group that it stands for")
	}
	entry.unread(func(v *value) { c.refuse(v, notUnderstood(v)) })
}

// owner returns the consumer that a value refers to, or reports that it is missing.
func (k *kong) owner(v, reference *value) *kongConsumer {
	c := k.consumersByName.find(reference)
	if c == nil {
		k.left(v, "is skipped: its consumer is not in the files", "pass all files to muster convert at once")
		v.plain()
		return nil
	}
	k.uses(c.value, v)
	return c
}

var notInUsernames = regexp.MustCompile(`[^A-Za-z0-9_-]`)

// classify gives the consumers their classes. Groups count only if they have plugins or an acl names them.
func (k *kong) classify() {
	named := map[string]bool{}
	for _, p := range k.everywhere("acl") {
		k.showsGroups = k.showsGroups || !p.config.get("hide_groups_header").is(false)
		allowed, denied := aclGroups(p.config)
		for _, group := range append(allowed, denied...) {
			named[group] = true
		}
	}
	classes, ids := map[string]*kongClass{}, map[string]bool{}
	for _, c := range k.consumers {
		var groups []*kongConsumer
		var keys, names []string
		for _, acl := range c.acls {
			if named[aclKey+acl] {
				keys = append(keys, aclKey+acl)
			}
		}
		for _, g := range c.groups {
			if len(g.plugins) > 0 || g.fault != nil || named[groupKey+g.name] {
				groups, keys = append(groups, g), append(keys, groupKey+g.name)
			}
		}
		if len(keys)+len(named) == 0 {
			continue
		}
		keys = slices.Compact(slices.Sorted(slices.Values(keys)))
		signature := strings.Join(keys, "\n")
		if c.class = classes[signature]; c.class != nil {
			continue
		}
		for _, key := range keys {
			names = append(names, key[len(aclKey):])
		}
		slices.SortFunc(groups, func(a, b *kongConsumer) int { return strings.Compare(a.name, b.name) })
		c.class = &kongClass{name: cmp.Or(strings.Join(names, "+"), "no-group"), groups: groups, from: c.value}
		if c.class.id = notInUsernames.ReplaceAllString(c.class.name, "_"); ids[c.class.id] || len(c.class.id) > 64 {
			c.class.id = resource.GeneratedID(signature)
		}
		classes[signature], ids[c.class.id] = c.class, true
		for _, key := range keys {
			k.classes[key] = append(k.classes[key], c.class.id)
		}
	}
}

// The prefixes, of one length, that keep the names of ACL groups and of consumer groups apart.
const aclKey, groupKey = "a ", "g "

// aclGroups returns the keys of the groups that an acl allows and denies.
func aclGroups(c *value) (allowed, denied []string) {
	keys := func(names ...string) (keys []string) {
		for _, name := range append(c.get(names[0]).texts(), c.get(names[1]).texts()...) {
			if keys = append(keys, aclKey+name); c.get("include_consumer_groups").is(false) {
				keys = append(keys, groupKey+name)
			}
		}
		return keys
	}
	return keys("allow", "whitelist"), keys("deny", "blacklist")
}

// writeClass writes the consumer group of a class. Of plugins of one name, that of the first group applies.
func (k *kong) writeClass(class *kongClass) {
	group := &musterv1.ConsumerGroup{Id: class.id, Name: class.name, Plugins: plugins{}}
	from, merged := class.from, &kongConsumer{kongObject: kongObject{name: class.id}}
	for _, g := range slices.Backward(class.groups) {
		from, group.Labels, merged.plugins = g.value, labels(g.get("tags")), merged.plugins.with(g.plugins)
		if g.fault != nil {
			merged.refuse(g.fault, g.reason)
		}
	}
	merged.value = from
	if class.lost = !k.placeForConsumers(group.GetPlugins(), resource.WhereConsumerGroup, merged); class.lost {
		k.omit(musterv1.Kind_KIND_CONSUMER_GROUP, class.id, from)
		return
	}
	k.emit(&musterv1.Resource{Kind: &musterv1.Resource_ConsumerGroup{ConsumerGroup: group}}, from)
}

// placeForConsumers translates the plugins of a consumer or consumer group, and reports whether it keeps
// its guards.
func (k *kong) placeForConsumers(to plugins, where resource.Where, of *kongConsumer) bool {
	if of.fault != nil {
		k.left(of.fault, "its "+where.String()+" is skipped, so that the credentials fail: "+of.reason, "")
	}
	return k.keepsGuards(func() {
		for _, p := range of.plugins.sorted() {
			if p.name != requestTransformer || p.replacesPath() {
				k.place(to, where, of.value, p)
			} else if k.usePlugin(of.value, p); p.fault != nil {
				k.close(to, where, p.name, p.reason, p.fault)
			} else if at := k.transformHeaders(p.config, nil, false).lostAuthorization(); at != nil {
				k.close(to, where, p.name, authorizationLost, at)
			}
		}
	}) && of.fault == nil
}

func (k *kong) writeConsumers() {
	written := map[*kongClass]bool{nil: true}
	for _, c := range k.consumers {
		if !written[c.class] {
			written[c.class] = true
			k.writeClass(c.class)
		}
	}
	for _, g := range k.groups {
		if len(g.plugins) > 0 && k.classes[groupKey+g.name] == nil {
			k.left(g.value, "is skipped with its plugins: it has no members in the files", "pass all files to muster convert at once")
			g.plain()
		}
	}
	for _, c := range k.consumers {
		k.writeConsumer(c)
	}
}

func (k *kong) writeConsumer(c *kongConsumer) {
	consumer := &musterv1.Consumer{Username: c.name, Labels: labels(c.get("tags")), Plugins: plugins{}}
	if id := c.get("custom_id").text(); id != "" && id != c.name {
		if consumer.Labels == nil {
			consumer.Labels = map[string]string{}
		}
		consumer.Labels["custom_id"] = id
	}
	if c.class != nil {
		consumer.GroupId = c.class.id
	}
	var credentials [][]*value
	for _, kind := range kongCredentials {
		credentials = append(credentials, append(c.get(kind.section).items(), c.credentials[kind.section]...))
	}
	if !k.placeForConsumers(consumer.GetPlugins(), resource.WhereConsumer, c) || c.class != nil && c.class.lost {
		k.omit(musterv1.Kind_KIND_CONSUMER, c.name, c.value)
		for _, v := range slices.Concat(credentials...) {
			k.left(v, "is skipped with its consumer", "")
			v.plain()
		}
		return
	}
	k.identify(consumer.GetPlugins(), c)
	if len(consumer.GetPlugins()) == 0 {
		consumer.Plugins = nil
	}
	k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: consumer}}, c.value)
	for i, kind := range kongCredentials {
		for n, v := range credentials[i] {
			k.credential(c, v, kind.plugin, kind.fields, n+1)
		}
	}
}

// identify adds the headers by which Kong names a consumer to upstreams, and those of its request-transformer.
func (k *kong) identify(to plugins, c *kongConsumer) {
	changes := &requestChanges{}
	set := func(header, text string) {
		if strings.Contains(text, "$") {
			k.left(c.value, "upstreams get no "+header+": a $ in it would begin a variable", "")
		} else if text != "" {
			changes.headers.set(header, text)
		}
	}
	set("X-Consumer-ID", c.get("id").text())
	set("X-Consumer-Custom-ID", c.get("custom_id").text())
	if k.showsGroups {
		set("X-Consumer-Groups", strings.Join(c.acls, ", "))
	}
	if c.anonymous {
		set("X-Anonymous-Consumer", "true")
	}
	from, transformer := c.value, c.plugins[requestTransformer]
	for i := 0; c.class != nil && i < len(c.class.groups); i++ {
		transformer = cmp.Or(transformer, c.class.groups[i].plugins[requestTransformer])
	}
	if transformer != nil {
		k.usePlugin(c.value, transformer)
		k.transformRequest(transformer, changes)
		k.left(transformer.value, "applies after the request-transformer of a route, if it has one; in Kong it replaces it", "")
		from = transformer.value
	}
	if config := changes.config(); len(config) > 0 {
		k.add(to, resource.WhereConsumer, "proxy-rewrite", config, from)
	}
}

func (k *kong) credential(c *kongConsumer, v *value, plugin string, fields map[string]string, n int) {
	v.ignore("id", "created_at", "updated_at", "tags")
	k.consumersByName.find(v.get("consumer"))
	name := strings.TrimSuffix(plugin, "-auth")
	if n > 1 {
		name += "-" + strconv.Itoa(n)
	}
	config, why, hint := map[string]any{}, "", ""
	for _, from := range slices.Sorted(maps.Keys(fields)) {
		if text := v.get(from).text(); kongReference.MatchString(text) {
			why, hint = "its "+from+" is a reference, which would be used literally as the "+from, k.referenceHint(text)
		} else if text != "" {
			config[fields[from]] = text
		}
	}
	if v.get("ttl").number(0) > 0 {
		why, hint = "it has a ttl, and credentials do not expire here", "remove the ttl, and delete the credential when it expires"
	}
	if plugin == "basic-auth" && (k.files[v.file].hashed || hashedPassword.MatchString(v.get("password").text())) {
		why, hint = "its password is a hash, which only Kong can check", "write the password itself"
	}
	v.unread(func(*value) { why = cmp.Or(why, "it has a field that is not supported, and that may restrict access") })
	if plugin == "jwt-auth" {
		k.jwtCredential(config)
	}
	into := plugins{}
	if why != "" {
		k.left(v, "is skipped: "+why, hint)
	} else {
		k.add(into, resource.WhereCredential, plugin, config, v)
	}
	id := resource.GeneratedID(c.name, name)
	if len(into) == 0 {
		k.omit(musterv1.Kind_KIND_CREDENTIAL, c.name+"/"+name, v)
		return
	}
	k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Credential{Credential: &musterv1.Credential{
		Id: id, Consumer: c.name, Name: name, Plugins: map[string]*structpb.Struct(into),
	}}}, v)
}

// jwtCredential keeps the key that the algorithm uses: Kong generates a secret for all of them.
func (k *kong) jwtCredential(config map[string]any) {
	if algorithm, _ := config["algorithm"].(string); algorithm != "" && !strings.HasPrefix(algorithm, "HS") {
		delete(config, "secret")
		return
	}
	if delete(config, "public_key"); k.base64Secrets {
		config["base64_secret"] = true
	}
}

// hashedPassword matches what Kong's Admin API gives back in place of a password.
var hashedPassword = regexp.MustCompile(`^[0-9a-f]{40}$`)

// certificates writes certificates with the names that are served with them.
func (k *kong) certificates() {
	all, byID, snis := k.all("certificates"), kongNames[*value]{}, map[*value][]*value{}
	for _, v := range all {
		byID.add(v, v)
	}
	for _, sni := range k.all("snis") {
		v := byID.find(sni.get("certificate"))
		snis[v] = append(snis[v], sni)
	}
	for _, v := range all {
		v.ignore("id", "created_at", "updated_at", "ws_id")
		ssl := &musterv1.Ssl{Cert: v.get("cert").text(), Key: v.get("key").text(), Labels: labels(v.get("tags"))}
		for _, sni := range append(v.get("snis").items(), snis[v]...) {
			sni.ignore("id", "created_at", "updated_at", "tags", "certificate")
			ssl.Snis = append(ssl.Snis, cmp.Or(sni.get("name").text(), sni.text()))
		}
		if other := v.get("cert_alt").text(); other != "" {
			ssl.Certs, ssl.Keys = []string{other}, []string{v.get("key_alt").text()}
		}
		if id := k.clientCertificate(v.get("id")); len(ssl.GetSnis()) == 0 || k.clientCertificates[id] {
			client := &musterv1.Ssl{Id: id, Type: "client", Cert: ssl.GetCert(), Key: ssl.GetKey(), Labels: ssl.GetLabels()}
			k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: client}}, v)
		}
		if len(ssl.GetSnis()) > 0 {
			ssl.Id = resource.GeneratedID(strings.Join(ssl.GetSnis(), ","))
			k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}, v)
		}
	}
}

// clientCertificate is the id of the ssl that a reference to a certificate means.
func (k *kong) clientCertificate(reference *value) string {
	return "client-" + cmp.Or(reference.get("id").text(), reference.text())
}
