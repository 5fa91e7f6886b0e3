package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The command computes a promotion itself, because released servers cannot.
func TestPromote_AgreesWithTheServersPlan(t *testing.T) {
	m := newMachine(t)
	m.server("--insecure")
	m.vars["MUSTER_ADDR"], m.vars["MUSTER_CA_FILE"] = strings.TrimPrefix(m.vars["MUSTER_ADDR"], "https://"), ""
	script, err := txtar.ParseFile("testdata/script/promote.txtar")
	m.must(err)
	for _, file := range script.Files {
		m.write(file.Name, string(file.Data))
	}
	// This route is the same in all groups, and ties with one that only the targets have.
	m.write("same.yaml", "routes: [{name: help, service_id: shop, uris: [/legacy]}]")
	for group, file := range map[string]string{"staging": "staging.yaml", "by-command": "production.yaml", "by-server": "production.yaml"} {
		m.says(0, "", "group", "create", group)
		m.says(0, "", "apply", file, "-g", group)
		m.says(0, "", "apply", "same.yaml", "-g", group)
	}
	conn, err := grpc.NewClient(m.vars["MUSTER_ADDR"], grpc.WithTransportCredentials(insecure.NewCredentials()))
	m.must(err)
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(t.Context(), "x-api-key", strings.TrimSpace(m.says(0, "", "api-key", "create", "editor", "--role", "editor", "--all-groups")))

	values, _ := resource.DecodeFile("values.yaml", []byte(m.read("values.yaml")))
	shop := resource.KeyOf(values.Resources[slices.IndexFunc(values.Resources, func(r *musterv1.Resource) bool { return r.GetService().GetName() == "shop" })])
	planned, err := musterv1.NewPromotionServiceClient(conn).PlanPromotion(ctx, &musterv1.PlanPromotionRequest{
		Source: "staging", Group: "by-server", Key: shop.Proto(), Given: values.Resources,
	})
	m.must(err)
	_, err = musterv1.NewAdminServiceClient(conn).Commit(ctx, planned.GetCommit())
	m.must(err)
	if len(planned.GetWarnings()) != 1 || !strings.Contains(planned.GetWarnings()[0].GetMessage(), "route/legacy") {
		t.Fatalf("want the tie, and got the warnings %v", planned.GetWarnings())
	}
	m.says(0, planned.GetWarnings()[0].GetMessage(), "promote", "--from", "staging", "--to", "by-command", "--only", "service/shop", "-f", "values.yaml", "--yes")

	want := m.says(0, "production-csrf-key", "dump", "-g", "by-command", "--reveal-secrets")
	if got := m.says(0, "", "dump", "-g", "by-server", "--reveal-secrets"); strings.Replace(got, "by-server", "by-command", 1) != want {
		t.Errorf("the server's plan leads to\n%s\nand the command to\n%s", got, want)
	}
	m.says(0, planned.GetCommit().GetMessage(), "history", "-g", "by-command")
}
