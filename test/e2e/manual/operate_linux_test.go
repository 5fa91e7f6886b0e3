package manual

import "filippo.io/age"

func operatePages() []page {
	return []page{
		{"docs/operate/access.md", withServer, []rule{
			{match: "## Single sign-on", skip: "needs an identity provider and a browser; see TestLogin in cmd/muster/cli"},
			{match: "muster audit --result refused --follow", terminal: "sign-in"},
		}},
		{"docs/operate/backup.md", withBackupKey, []rule{
			{match: "age-keygen", skip: "needs age; the test creates the same files with its library"},
			{match: "muster fallback-store drill", skip: "needs an S3 bucket; see fallbackstore_test.go in cmd/muster/cli"},
		}},
		{"docs/operate/ca.md", withBuiltInCA, nil},
		{"docs/reference/compatibility.md", withOldGroup, []rule{
			{match: "systemctl", skip: "needs systemd"},
		}},
		{"docs/on-call/troubleshooting.md", withServer, nil},
	}
}

// withBuiltInCA starts a server that creates a CA.
func withBuiltInCA(s *shell) {
	s.must("export MUSTER_API_KEY=$(muster api-key create first --role admin --all-groups --api-keys-file api-keys.json)")
	s.must("export MUSTER_ADDR=https://127.0.0.1:7443 MUSTER_CA_FILE=ca.pem")
	s.must("muster server --server-id a --data-dir a --api-keys-file api-keys.json --bootstrap 2> a.log &")
	s.until("cp a/tls/ca.pem . && muster ca status")
}

func withOldGroup(s *shell) {
	withServer(s)
	s.must("muster group update shop --level 2")
}

func withBackupKey(s *shell) {
	withServer(s)
	key, err := age.GenerateX25519Identity()
	if err != nil {
		s.t.Fatal(err)
	}
	s.must("(umask 077; echo " + key.String() + " > backup.key; echo " + key.Recipient().String() + " > backup.pub)")
}
