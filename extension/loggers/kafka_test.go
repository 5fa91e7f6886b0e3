package loggers

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/musterhq/muster/test/e2e/ports"
)

// The broker is franz-go's fake, or with `make kafka` Apache Kafka.
func TestKafka(t *testing.T) {
	port := freePort(t)
	startBroker := fakeBroker(t, port)
	if jars := os.Getenv("MUSTER_KAFKA_JARS"); jars != "" {
		startBroker = apacheBroker(t, jars, port)
	}
	producer := func(mechanism, password, more string) *running {
		return start(t, "kafka-logger", `"brokers": [{"host": "127.0.0.1", "port": %d, "sasl_config": {"mechanism": %q, "user": "ann", "password": %q}}],
			"kafka_topic": "requests", "max_retry_count": 10000, %s`, port, mechanism, password, more)
	}
	stop := startBroker()
	first := producer("PLAIN", "secret", `"batch_max_size": 2`)
	first.logs(t, counts{sent: 2}, "/a", "/b")
	producer("SCRAM-SHA-256", "secret", `"key": "k", "required_acks": -1`).logs(t, counts{sent: 1}, "/c")
	producer("SCRAM-SHA-512", "secret", `"meta_format": "origin"`).logs(t, counts{sent: 1}, "/d")
	producer("PLAIN", "wrong", `"timeout": 1, "max_retry_count": 0`).logs(t, counts{failed: 1}, "/never")
	want := []string{`=[{"uri":"/a"},{"uri":"/b"}]`, `k={"uri":"/c"}`, "=GET /d HTTP/1.1\r\nhost: shop.test\r\n\r\n"}
	if got := consume(t, port, want[2]); !slices.Equal(got, want) {
		t.Errorf("the topic has %q, want %q", got, want)
	}

	stop()
	first.logs(t, counts{sent: 2, pending: 2}, "/e", "/f")
	producer("PLAIN", "secret", `"timeout": 1, "max_retry_count": 0`).logs(t, counts{failed: 1}, "/never")
	startBroker()
	first.logs(t, counts{sent: 4})
	consume(t, port, `=[{"uri":"/e"},{"uri":"/f"}]`)
}

// consume reads the topic up to a message, each as key=value.
func consume(t *testing.T, port int, last string) (messages []string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address{"127.0.0.1", port}.hostPort()), kgo.ConsumeTopics("requests"),
		kgo.SASL((&kafkaLogin{User: "ann", Password: "secret"}).mechanism()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for !slices.Contains(messages, last) {
		if ctx.Err() != nil {
			t.Fatalf("the topic has %q, not %q", messages, last)
		}
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { messages = append(messages, string(r.Key)+"="+string(r.Value)) })
	}
	return messages
}

func freePort(t *testing.T) int {
	port, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// fakeBroker comes back empty, with another id for the topic.
func fakeBroker(t *testing.T, port int) func() (stop func()) {
	return func() func() {
		cluster, err := kfake.NewCluster(kfake.Ports(port), kfake.SeedTopics(1, "requests"), kfake.EnableSASL(),
			kfake.Superuser("PLAIN", "ann", "secret"), kfake.Superuser("SCRAM-SHA-256", "ann", "secret"), kfake.Superuser("SCRAM-SHA-512", "ann", "secret"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cluster.Close)
		return cluster.Close
	}
}

const brokerProperties = `
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:%[2]d
controller.listener.names=CONTROLLER
inter.broker.listener.name=CLIENTS
listeners=CLIENTS://127.0.0.1:%[1]d,CONTROLLER://127.0.0.1:%[2]d
listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.clients.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="ann" password="secret" user_ann="secret";
listener.name.clients.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.clients.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
log.dirs=data
`

func apacheBroker(t *testing.T, jars string, port int) func() (stop func()) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "properties"), fmt.Appendf(nil, brokerProperties, port, freePort(t)), 0o600); err != nil {
		t.Fatal(err)
	}
	java := func(args ...string) *exec.Cmd {
		cmd := exec.Command("java", append([]string{"-XX:TieredStopAtLevel=1", "-Xmx512m", "-cp", filepath.Join(jars, "*")}, args...)...)
		cmd.Dir, cmd.Stdout, cmd.Stderr = dir, t.Output(), t.Output()
		return cmd
	}
	if err := java("kafka.tools.StorageTool", "format", "-c", "properties", "-t", "bXVzdGVyLXRlc3QtMDAwMQ",
		"-S", "SCRAM-SHA-256=[name=ann,password=secret]", "-S", "SCRAM-SHA-512=[name=ann,password=secret]").Run(); err != nil {
		t.Fatal(err)
	}
	return func() func() {
		broker := java("kafka.Kafka", "properties")
		if err := broker.Start(); err != nil {
			t.Fatal(err)
		}
		stop := sync.OnceFunc(func() { _, _ = broker.Process.Kill(), broker.Wait() })
		t.Cleanup(stop)
		return stop
	}
}
