package loggers

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/ports"
)

// The broker is franz-go's fake, or with `make kafka` Apache Kafka.
func TestKafka(t *testing.T) {
	testmode.SkipIfShort(t)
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

	rotated := producer("SCRAM-SHA-256", "CANARY", `"timeout": 1`)
	rotated.logs(t, counts{pending: 1}, "/rotated")
	// A broker rejects the login or closes the connection. Either says more than the message's timeout.
	cause, reported := regexp.MustCompile("connection|SASL"), ""
	for deadline := time.Now().Add(3 * time.Minute); !cause.MatchString(reported) && time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		reported = fmt.Sprint(rotated.host.FailingDependencies())
	}
	if t.Log(reported); !cause.MatchString(reported) || strings.Contains(reported, "CANARY") {
		t.Error("the report lacks the cause, or has the password")
	}
	rotated.reconfigure(t, "CANARY", "secret").logs(t, counts{sent: 1})

	stop()
	first.logs(t, counts{sent: 2, pending: 2}, "/e", strings.Repeat("/f", 100))
	producer("PLAIN", "secret", `"timeout": 1, "max_retry_count": 0`).logs(t, counts{failed: 1}, "/never")
	startBroker()
	first.logs(t, counts{sent: 4})
	consume(t, port, `=[{"uri":"/e"},{"uri":"`+strings.Repeat("/f", 100)+`"}]`)
}

func TestKafka_FollowsTheLeaderAndTellsErrorsApart(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(1, "requests"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	_, port, _ := net.SplitHostPort(cluster.ListenAddrs()[0])
	r := start(t, "kafka-logger", `"broker_list": {"127.0.0.1": %s}, "kafka_topic": "requests", "batch_max_size": 2, "max_retry_count": 100`, port)
	defer r.stop()
	r.logs(t, counts{sent: 2}, "/a", "/b")

	if err := cluster.MoveTopicPartition("requests", 0, 1-cluster.LeaderFor("requests", 0)); err != nil {
		t.Fatal(err)
	}
	r.logs(t, counts{sent: 4}, "/c", "/d")

	fail := func(err *kerr.Error, requests int) {
		cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "requests", Partitions: []int32{0}, Err: err, Count: requests})
	}
	fail(kerr.InvalidRecord, 6) // the batch and each entry, twice
	r.logs(t, counts{sent: 4, failed: 2}, "/never", "/never")
	r.failing(t, "INVALID_RECORD")
	fail(kerr.MessageTooLarge, 2)
	r.logs(t, counts{sent: 6, failed: 2}, "/e", "/f")
	fail(kerr.TopicAuthorizationFailed, 1)
	r.logs(t, counts{sent: 8, failed: 2}, "/g", "/h")
}

// The client joins the messages that wait while a request is on its way, and the broker refuses them together.
func TestKafka_BlamesAMessageOnlyIfItIsRefusedAlone(t *testing.T) {
	for name, c := range map[string]struct{ good, bad string }{
		"too large": {strings.Repeat("/a", 1000), strings.Repeat("/b", 3000)},
		"invalid":   {"/a", "/poison"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, port := oneBroker(t, kfake.BrokerConfigs(map[string]string{"message.max.bytes": "3000"}))
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.InvalidRecord, Count: -1, When: func(r kmsg.Request) bool {
				return bytes.Contains(bytes.Join(produced(r), nil), []byte("/poison"))
			}})
			r := start(t, "kafka-logger", `"broker_list": {"127.0.0.1": %s}, "kafka_topic": "requests"`, port)
			r.logs(t, counts{sent: 48, failed: 1}, slices.Insert(slices.Repeat([]string{c.good}, 48), 5, c.bad)...)
		})
	}
}

func oneBroker(t *testing.T, options ...kfake.Opt) (cluster *kfake.Cluster, port string) {
	t.Helper()
	cluster, err := kfake.NewCluster(append(options, kfake.NumBrokers(1), kfake.SeedTopics(1, "requests"))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	_, port, _ = net.SplitHostPort(cluster.ListenAddrs()[0])
	return cluster, port
}

// produced returns the values of the messages in a request for one partition.
func produced(r kmsg.Request) (values [][]byte) {
	var batch kmsg.RecordBatch
	_ = batch.ReadFrom(r.(*kmsg.ProduceRequest).Topics[0].Partitions[0].Records)
	for rest := batch.Records; len(rest) > 0; {
		length, n := binary.Varint(rest)
		var record kmsg.Record
		_ = record.ReadFrom(rest[:n+int(length)])
		values, rest = append(values, record.Value), rest[n+int(length):]
	}
	return values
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
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if r.Attrs.CompressionType() != 0 {
				t.Errorf("%.40s is compressed", r.Value)
			}
			messages = append(messages, string(r.Key)+"="+string(r.Value))
		})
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
